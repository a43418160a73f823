package httpapi

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/node/auth"
	"chronik/internal/node/observe/auditlog"
)

// mechanism is a way to log in over HTTP.
type mechanism int

const (
	byPassword mechanism = iota
	byToken
	byOAuth
	byCertificate
	mechanisms
)

var mechanismNames = [mechanisms]string{"password", "token", "oauth", "certificate"}

// login is an authenticated client.
type login struct {
	principal string
	by        mechanism
	valid     func() bool // whether the credential still exists; checked during streams
	proof     auth.Proof  // of a password
}

func granted(user string, by mechanism, grant *auth.Grant) *login {
	return &login{principal: auth.Principal(user), by: by, valid: func() bool { return grant.Revoked() == nil }}
}

// logins counts the authentications over HTTP.
type logins struct {
	succeeded, failed [mechanisms]atomic.Int64
	warned            clock.LogLimit[failedLogin]
}

// failedLogin identifies failures, to log repeated failures less often.
type failedLogin struct {
	remote    netip.Addr
	by        mechanism
	principal string // as the client claims; may be empty
}

const (
	unknownToken  = "unknown token"
	wrongPassword = "wrong user name or password"
)

// checkOAuth returns the login of a token that any Kafka listener accepts.
func (s *Server) checkOAuth(r *http.Request, token string) (*login, error) {
	return s.limitLogin(r, failedLogin{remote: remote(r), by: byOAuth}, token, func() (*login, error) { return s.askIssuers(r, token) })
}

func (s *Server) askIssuers(r *http.Request, token string) (*login, error) {
	var reasons []string
	for _, issuer := range s.opts.Issuers {
		user, grant, err := issuer.CheckToken(r.Context(), token)
		if err == nil {
			s.logins.succeeded[byOAuth].Add(1)
			return granted(user, byOAuth, grant), nil
		}
		reasons = append(reasons, err.Error())
	}
	s.loginFailed(failedLogin{remote: remote(r), by: byOAuth}, strings.Join(slices.Compact(reasons), "; "))
	refused := refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With("invalid token; the node's log has the reason"))
	refused.audited = true
	return nil, refused
}

// checkCertificate returns the login of a client certificate. It verifies the certificate again,
// because the connection may be older than the file of the authorities.
func (s *Server) checkCertificate(r *http.Request) (*login, error) {
	chain := r.TLS.PeerCertificates
	principal, err := auth.FromCertificate(chain[0], s.opts.PrincipalRules)
	if err == nil {
		err = s.opts.VerifyClient(chain)
	}
	if err != nil {
		return nil, s.refuseLogin(failedLogin{remote(r), byCertificate, clip(principal)}, http.StatusForbidden, err.Error())
	}
	s.logins.succeeded[byCertificate].Add(1)
	return &login{principal: principal, by: byCertificate, valid: func() bool { return s.opts.VerifyClient(chain) == nil }}, nil
}

// refuseLogin records a failed login, and returns its refusal.
func (s *Server) refuseLogin(failed failedLogin, status int, why string) *refusal {
	s.loginFailed(failed, why)
	code := kafka.ErrSASLAuthenticationFailed
	if status == http.StatusForbidden {
		code = kafka.ErrClusterAuthorizationFailed
	}
	r := refuse(status, code.With("%s", why))
	r.audited = true
	return r
}

// loginFailed adds a failed login to the metrics, the node's log and the audit log.
func (s *Server) loginFailed(failed failedLogin, why string) {
	s.logins.failed[failed.by].Add(1)
	level := slog.LevelDebug
	suppressed, ok := s.logins.warned.Allow(failed, time.Now())
	if ok {
		level = slog.LevelWarn
	}
	attributes := []any{"remote", failed.remote, "listener", s.opts.Guest.listener(), "mechanism", mechanismNames[failed.by], "principal", failed.principal, "error", why}
	if suppressed > 0 {
		attributes = append(attributes, "suppressed", suppressed)
	}
	s.opts.Logger.Log(s.closing, level, "authentication failed", attributes...)
	s.opts.Audit.Add(auditlog.Event{Kind: auditlog.FailedLogin, Principal: failed.principal, Remote: acl.HostOf(failed.remote), API: s.opts.Guest.api(),
		Errors: []string{why}, Mechanism: mechanismNames[failed.by]})
}

// watchHandshake records a client certificate that TLS has refused; no handler sees such a client.
func (s *Server) watchHandshake(conn net.Conn, state http.ConnState) {
	secured, ok := conn.(*tls.Conn)
	if !ok || state != http.StateClosed {
		return
	}
	var unverified *tls.CertificateVerificationError
	if !errors.As(secured.Handshake(), &unverified) { // returns the result of the first call
		return
	}
	addr, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	failed := failedLogin{remote: addr.Addr().Unmap(), by: byCertificate}
	if claimed := unverified.UnverifiedCertificates; len(claimed) > 0 {
		principal, _ := auth.FromCertificate(claimed[0], s.opts.PrincipalRules) // empty if the certificate yields no principal
		failed.principal = clip(principal)
	}
	s.loginFailed(failed, unverified.Error())
}

func (l *logins) samples(out samples, listener string) {
	for by, name := range mechanismNames {
		loginSamples(out, listener, name, l.succeeded[by].Load(), l.failed[by].Load())
	}
}
