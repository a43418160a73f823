package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/acl"
	"chronik/internal/auditlog"
	"chronik/internal/auth"
	"chronik/internal/clock"
	"chronik/internal/kafka"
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

// logins counts the authentications over HTTP.
type logins struct {
	succeeded, failed [mechanisms]atomic.Int64
	warned            clock.LogLimit[failedLogin]
}

// failedLogin identifies failures, to log repeated ones less often.
type failedLogin struct {
	remote    netip.Addr
	by        mechanism
	principal string // as the client claims; may be empty
}

const (
	unknownToken  = "unknown token"
	wrongPassword = "wrong user name or password"
)

// checkPassword returns the principal of a user whose password any Kafka listener accepts.
func (s *Server) checkPassword(r *http.Request, user, password string) (principal string, err error) {
	login := failedLogin{remote(r), byPassword, auth.Principal(clip(user))}
	if len(s.opts.Passwords) == 0 {
		return "", s.refuseLogin(login, http.StatusUnauthorized, "the node has no users with passwords")
	}
	// Concurrently, because a failure returns after a delay.
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	var accepted atomic.Bool
	var checks sync.WaitGroup
	for _, users := range s.opts.Passwords {
		checks.Go(func() {
			if _, err := users.CheckPassword(ctx, user, password); err == nil {
				accepted.Store(true)
				cancel()
			}
		})
	}
	checks.Wait()
	if !accepted.Load() {
		return "", s.refuseLogin(login, http.StatusUnauthorized, wrongPassword)
	}
	s.logins.succeeded[byPassword].Add(1)
	return auth.Principal(user), nil
}

// checkOAuth returns the principal of a token that any Kafka listener accepts, or why none does.
func (s *Server) checkOAuth(r *http.Request, token string) (principal string, err error) {
	for _, issuer := range s.opts.Issuers {
		var user string
		if user, err = issuer.CheckToken(r.Context(), token); err == nil {
			s.logins.succeeded[byOAuth].Add(1)
			return auth.Principal(user), nil
		}
	}
	s.loginFailed(failedLogin{remote: remote(r), by: byOAuth}, err.Error())
	refused := refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With("invalid token; the node's log has the reason"))
	refused.audited = true
	return "", refused
}

// refuseLogin records a failed login, and returns its refusal.
func (s *Server) refuseLogin(login failedLogin, status int, why string) *refusal {
	s.loginFailed(login, why)
	code := kafka.ErrSASLAuthenticationFailed
	if status == http.StatusForbidden {
		code = kafka.ErrClusterAuthorizationFailed
	}
	r := refuse(status, code.With("%s", why))
	r.audited = true
	return r
}

// loginFailed adds a failed login to the metrics, the node's log and the audit log.
func (s *Server) loginFailed(login failedLogin, why string) {
	s.logins.failed[login.by].Add(1)
	level := slog.LevelDebug
	suppressed, ok := s.logins.warned.Allow(login, time.Now())
	if ok {
		level = slog.LevelWarn
	}
	attributes := []any{"remote", login.remote, "listener", "http", "mechanism", mechanismNames[login.by], "principal", login.principal, "error", why}
	if suppressed > 0 {
		attributes = append(attributes, "suppressed", suppressed)
	}
	s.opts.Logger.Log(s.closing, level, "authentication failed", attributes...)
	s.opts.Audit.Add(auditlog.Event{Kind: auditlog.FailedLogin, Principal: login.principal, Remote: acl.HostOf(login.remote), API: "HTTP", Errors: []string{why}})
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
	login := failedLogin{remote: addr.Addr().Unmap(), by: byCertificate}
	if claimed := unverified.UnverifiedCertificates; len(claimed) > 0 {
		principal, _ := auth.FromCertificate(claimed[0], s.opts.PrincipalRules) // empty if it has none
		login.principal = clip(principal)
	}
	s.loginFailed(login, unverified.Error())
}

func (l *logins) samples(out samples) {
	for by, name := range mechanismNames {
		loginSamples(out, "http", name, l.succeeded[by].Load(), l.failed[by].Load())
	}
}
