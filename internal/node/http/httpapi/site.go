package httpapi

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
)

// foreignSite returns a refusal if a listener on loopback has a request that a web page may have
// sent. The browser runs on the node's machine, so the address does not protect against the page.
func (s *Server) foreignSite(r *http.Request) error {
	if !s.loopback {
		return nil
	}
	if err := s.foreignHost(r); err != nil {
		return err
	}
	unsafe := *r // the origin check lets reads pass, so check the request as a POST
	unsafe.Method = http.MethodPost
	return s.foreignOrigin(&unsafe)
}

// foreignOrigin returns a refusal if a browser says that a change comes from another site.
func (s *Server) foreignOrigin(r *http.Request) error {
	if err := s.origins.Check(r); err != nil {
		return refuseForeign("the request comes from another site: %v", err)
	}
	return nil
}

// foreignHost returns a refusal unless the header Host is a name of this machine or of a node. The
// server of a web page can resolve its own name to the node's address (DNS rebinding), and the
// browser then lets the page read the node's responses.
func (s *Server) foreignHost(r *http.Request) error {
	if s.knownHost(hostName(r.Host)) {
		return nil
	}
	return refuseForeign("%q is not a name of this cluster's nodes: use the IP address or localhost, or send credentials; "+
		"for a proxy, set %s", clip(r.Host), config.PublicURLKey)
}

// hostName returns a host without its port, in lower case.
func hostName(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.TrimSuffix(strings.ToLower(host), ".")
}

// originOf returns the origin of a URL as browsers send it.
func originOf(u *url.URL) string {
	usual := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	return u.Scheme + "://" + strings.TrimSuffix(strings.ToLower(u.Host), usual)
}

// localNames are names of this machine that no public server can resolve. The empty name comes from
// HTTP/1.0, which browsers do not use.
var localNames = []string{"", "localhost", "host.docker.internal", "host.containers.internal"}

func (s *Server) knownHost(host string) bool {
	if _, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		return true
	}
	same := func(name string) bool { return strings.EqualFold(strings.TrimSuffix(name, "."), host) }
	if slices.Contains(localNames, host) || strings.HasSuffix(host, ".localhost") || slices.ContainsFunc(s.opts.Names, same) {
		return true
	}
	c := s.components.Load()
	if c == nil {
		return false
	}
	img := c.Metadata.Image()
	for b := range img.Brokers() {
		for _, e := range slices.Concat(b.Endpoints, img.Advertised(b)) {
			if same(e.Host) {
				return true
			}
		}
	}
	return false
}

func refuseForeign(format string, args ...any) *refusal {
	r := refuse(http.StatusForbidden, kafka.ErrClusterAuthorizationFailed.With(format, args...))
	r.foreign = true
	return r
}
