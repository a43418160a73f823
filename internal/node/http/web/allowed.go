package web

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/node/auth"
)

const turnOnChanges = "to allow the changes that clients may make over Kafka, set " + config.ChangesKey + "=auto"

// allowed returns the login of a request that changes the cluster or produces, or a refusal. It is
// the one check for all such routes and for the console; the ACLs of the principal apply after it.
//
// Prevent cross-site request forgery. Browsers send passwords and client certificates
// automatically, so the origin must be checked.
func (s *Server) allowed(r *http.Request) (*login, error) {
	if s.opts.Changes == config.ChangesOff {
		return nil, forbid("this node is read-only over HTTP (%s=off)", config.ChangesKey)
	}
	if s.opts.Changes == config.ChangesTokens && !s.hasAdministrators() {
		return nil, forbid("changes over HTTP are disabled on this node: " + turnOnChanges + ", or set http.admin.tokens")
	}
	if err := s.foreignOrigin(r); err != nil {
		return nil, err
	}
	if !hasCredentials(r) {
		return anonymousLogin(), s.checkAnonymousChange(r)
	}
	identify := s.reader
	if hasCertificate(r) { // for changes, a certificate takes precedence over other credentials
		identify = s.checkCertificate
	}
	who, err := identify(r)
	switch {
	case err != nil || who.by == byToken || who.by == byCertificate:
		return who, err
	case s.opts.Changes == config.ChangesTokens:
		return nil, askForLogin(r, "this node accepts changes only with a token of http.admin.tokens or a client certificate: "+turnOnChanges)
	case who.by == byPassword && s.opts.PasswordsOnlyRead:
		return nil, askForLogin(r, "changes need a token, because Kafka's clients cannot log in with a password (sasl.enabled.mechanisms)")
	case s.opts.Changes == config.ChangesAuto && r.TLS == nil && !remote(r).IsLoopback():
		return nil, askForLogin(r, "users on other hosts can make changes only over TLS: set http=https://HOST:PORT, "+
			"or %s=on if a proxy or the network encrypts", config.ChangesKey)
	}
	return who, nil
}

// Recheck returns a refusal if the client of a long request may no longer make changes.
func (r *Request) Recheck() error {
	if who := callerOf(r.Request).login; who != nil && !who.valid() {
		return refuseLogin("the login is no longer valid")
	}
	_, err := r.node.server.allowed(r.Request)
	return err
}

// checkAnonymousChange returns a refusal unless a client without credentials may make changes.
func (s *Server) checkAnonymousChange(r *http.Request) error {
	on := s.opts.Changes == config.ChangesOn
	switch {
	case s.opts.Changes == config.ChangesTokens, !on && s.hasAdministrators():
		_, err := s.administrator(r) // always fails here, with an error that names the credentials needed
		return err
	case len(s.opts.Passwords) > 0:
		return askForLogin(r, "changes need a user name and password, or a token")
	case !on && (!s.loopback || s.opts.PublicURL != nil || proxied(r)):
		return forbid("without a login, the node accepts changes only on a loopback address, and not through a proxy: "+
			"add users or http.admin.tokens, or set %s=on to let everyone make changes", config.ChangesKey)
	case !s.admitsAnonymous(r):
		return forbid("changes need a login, as Kafka clients or reads do on this node: set http.admin.tokens or http.admin.ca")
	case on && byNetworkAlias(r):
		return nil
	}
	return s.foreignHost(r)
}

// AllowsLocalChanges reports whether clients without credentials may make changes if they are
// local, and only then.
func (s *Server) AllowsLocalChanges() bool {
	local := &http.Request{RemoteAddr: "127.0.0.1:0", Host: "localhost", ProtoMajor: 1, ProtoMinor: 1}
	return s.opts.Changes == config.ChangesAuto && !s.hasAdministrators() && s.checkAnonymousChange(local) == nil
}

// byNetworkAlias reports whether a program in another container has sent a change to a name such as
// "kafka". A node cannot learn its container's aliases, so the host check would refuse them. That
// check is against browsers, which send Origin with every change, and against public names, which
// have a dot.
func byNetworkAlias(r *http.Request) bool {
	return inImage() && !isRead(r) && r.Header["Origin"] == nil && !strings.Contains(HostName(r.Host), ".")
}

func inImage() bool { return os.Getenv(config.EnvImageData) != "" }

// proxied reports whether a request shows signs of a proxy, whose clients may be on any host.
func proxied(r *http.Request) bool {
	if c := callerOf(r); c.via == viaConsole {
		return c.proxied
	}
	if relayed(r) {
		return true
	}
	// A proxy may pass on the address that its client has used, or that of the browser's page.
	hosts := []string{HostName(r.Host)}
	if origin := r.Header.Get("Origin"); origin != "" {
		u, err := url.Parse(origin)
		if err != nil || u.Host == "" {
			return true
		}
		hosts = append(hosts, HostName(u.Host))
	}
	return slices.ContainsFunc(hosts, func(host string) bool {
		addr, _ := netip.ParseAddr(strings.Trim(host, "[]"))
		return !addr.IsLoopback() && host != "localhost" && !strings.HasSuffix(host, ".localhost")
	})
}

// relayed reports whether a request has the signs of a proxy that a direct client never has: a
// header that proxies add, or HTTP/1.0, which nginx uses by default.
func relayed(r *http.Request) bool {
	for _, name := range []string{
		"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip",
	} {
		if r.Header[name] != nil {
			return true
		}
	}
	return !r.ProtoAtLeast(1, 1)
}

func anonymousLogin() *login {
	return &login{principal: auth.Anonymous, valid: func() bool { return true }}
}

func forbid(format string, args ...any) *Refusal {
	return Refuse(http.StatusForbidden, kafka.ErrClusterAuthorizationFailed.With(format, args...))
}

func refuseLogin(format string, args ...any) *Refusal {
	return Refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With(format, args...))
}

// askForLogin refuses a client that needs other credentials. A visitor of the console gets 403, and
// keeps its session.
func askForLogin(r *http.Request, format string, args ...any) *Refusal {
	if callerOf(r).visitor {
		return forbid(format, args...)
	}
	return refuseLogin(format, args...)
}

// foreignSite refuses a request to a loopback listener if another web site may have caused it. The
// browser runs on the node's machine, so listening on loopback does not keep that site out.
func (s *Server) foreignSite(r *http.Request) error {
	if !s.loopback {
		return nil
	}
	if err := s.foreignHost(r); err != nil {
		return err
	}
	// The cross-origin check lets every GET pass, so check a copy of the request as a POST.
	unsafe := *r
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
	if s.knownHost(HostName(r.Host)) {
		return nil
	}
	return refuseForeign("%q is not a name of this cluster's nodes: use the IP address or localhost, or send credentials; "+
		"for a proxy, set %s", Clip(r.Host), config.PublicURLKey)
}

// HostName returns a host without its port, in lower case.
func HostName(host string) string {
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
	c := s.opened()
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

func refuseForeign(format string, args ...any) *Refusal {
	r := Refuse(http.StatusForbidden, kafka.ErrClusterAuthorizationFailed.With(format, args...))
	r.foreign = true
	return r
}
