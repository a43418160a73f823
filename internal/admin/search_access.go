package admin

import (
	"net"
	"net/http"
	"net/netip"

	"chronik/internal/api"
	"chronik/internal/auth"
	"chronik/internal/kafka"
	"chronik/internal/metadata"
)

// readsRecords reports whether a request is a search, which needs the right to read topics.
func readsRecords(r *http.Request) bool {
	return r.URL.Path == "/v1/search" || r.URL.Path == "/v1/trace"
}

// reads returns the client that requests records: that of a token, of a client certificate, a user of Kafka with a password, or an anonymous one if
// the Kafka listeners admit it.
func (s *Server) reads(c *Components, r *http.Request) (*api.Conn, error) {
	who := &api.Conn{Listener: "http", TLS: r.TLS != nil, Principal: auth.Anonymous, Remote: remote(r)}
	if r.Header.Get("Authorization") != "" || r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		var err error
		who.Principal, err = s.reader(r)
		return who, err
	}
	if s.opts.ReadsAnonymously == nil || !s.opts.ReadsAnonymously(who.Remote) {
		return nil, refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With(
			"reading records needs a user name and password, a token or a client certificate, as Kafka's clients need authentication; see docs/search.md"))
	}
	if !knownHost(c.Metadata.Image(), r.Host) {
		return nil, refuse(http.StatusForbidden, kafka.ErrClusterAuthorizationFailed.With("%q is not a name of this cluster's nodes: use the IP address", r.Host))
	}
	return who, nil
}

// reader returns the principal of a user of Kafka with a password, of a token, or of a client certificate. Passwords allow reading only.
func (s *Server) reader(r *http.Request) (principal string, err error) {
	user, password, ok := r.BasicAuth()
	switch {
	case ok && s.opts.Passwords == nil:
		return "", refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With("the node has no users with passwords"))
	case ok:
		if _, err := s.opts.Passwords.CheckPassword(r.Context(), user, password); err != nil {
			s.opts.Logger.Info("authentication over HTTP failed", "remote", r.RemoteAddr, "error", err)
			return "", refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With(wrongPassword))
		}
		return auth.Principal(user), nil
	case s.opts.Passwords != nil && r.Header.Get("Authorization") == "" && (r.TLS == nil || len(r.TLS.VerifiedChains) == 0):
		return "", refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With("the request has neither a user name and password, a token nor a client certificate"))
	}
	return s.allowed(r)
}

// knownHost protects a node without authentication from web pages: their server can resolve its own name to the node's address, so that a browser
// lets them read the node's responses.
func knownHost(img *metadata.Image, host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" {
		return true
	}
	for b := range img.Brokers() {
		for _, e := range b.Endpoints {
			if e.Host == host {
				return true
			}
		}
	}
	return false
}
