package web

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/textfile"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/node/observe/metrics"
)

// mechanism is a way to log in over HTTP.
type mechanism int

const (
	byPassword mechanism = iota
	byToken
	byOAuth
	byCertificate
	byKerberos
	mechanisms
)

var mechanismNames = [mechanisms]string{"password", "token", "oauth", "certificate", "kerberos"}

// login is an authenticated client.
type login struct {
	principal string
	roles     []string // those that an OAuth token claims
	by        mechanism
	valid     func() bool // whether the credential still exists; checked during streams
	proof     auth.Proof  // of a password
}

func granted(user string, by mechanism, grant *auth.Grant) *login {
	return &login{principal: auth.Principal(user), roles: grant.Roles(), by: by, valid: func() bool { return grant.Revoked() == nil }}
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
	principal string // the principal that the client claims; may be empty
	cause     string // set by loginFailed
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
	user, grant, err := auth.CheckTokenWithAny(r.Context(), s.opts.Issuers, token)
	if err == nil {
		s.logins.succeeded[byOAuth].Add(1)
		return granted(user, byOAuth, grant), nil
	}
	s.loginFailed(failedLogin{remote: remote(r), by: byOAuth}, err.Error())
	refused := refuseLogin("invalid token; the node's log has the reason")
	refused.Audited = true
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
		return nil, s.refuseLogin(failedLogin{remote: remote(r), by: byCertificate, principal: Clip(principal)}, http.StatusForbidden, err.Error())
	}
	s.logins.succeeded[byCertificate].Add(1)
	return &login{principal: principal, by: byCertificate, valid: func() bool { return s.opts.VerifyClient(chain) == nil }}, nil
}

// refuseLogin records a failed login, and returns its refusal.
func (s *Server) refuseLogin(failed failedLogin, status int, why string) *Refusal {
	s.loginFailed(failed, why)
	code := kafka.ErrSASLAuthenticationFailed
	if status == http.StatusForbidden {
		code = kafka.ErrClusterAuthorizationFailed
	}
	r := Refuse(status, code.With("%s", why))
	r.Audited = true
	return r
}

// loginFailed adds a failed login to the metrics, the node's log and the audit log.
func (s *Server) loginFailed(failed failedLogin, why string) {
	s.logins.failed[failed.by].Add(1)
	level := slog.LevelDebug
	failed.cause = auth.CauseOf(why)
	suppressed, ok := s.logins.warned.Allow(failed, time.Now())
	if ok {
		level = slog.LevelWarn
	}
	attributes := []any{"remote", failed.remote, "listener", s.opts.Custom.listener(), "mechanism", mechanismNames[failed.by], "principal", failed.principal, "error", why}
	if suppressed > 0 {
		attributes = append(attributes, "suppressed", suppressed)
	}
	s.opts.Logger.Log(s.closing, level, "authentication failed", attributes...)
	s.opts.Audit.Add(auditlog.Event{Kind: auditlog.FailedLogin, Principal: failed.principal, Remote: acl.HostOf(failed.remote), API: s.opts.Custom.api(),
		Errors: []string{why}, Mechanism: mechanismNames[failed.by]})
}

// watchHandshake records a client certificate that TLS has refused; no handler sees such a client.
func (s *Server) watchHandshake(conn net.Conn, state http.ConnState) {
	secured, ok := conn.(*tls.Conn)
	if !ok || state != http.StateClosed {
		return
	}
	var unverified *tls.CertificateVerificationError
	if !errors.As(secured.Handshake(), &unverified) { // the handshake is over: this call only returns its result
		return
	}
	addr, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	failed := failedLogin{remote: addr.Addr().Unmap(), by: byCertificate}
	if claimed := unverified.UnverifiedCertificates; len(claimed) > 0 {
		principal, _ := auth.FromCertificate(claimed[0], s.opts.PrincipalRules) // empty if the certificate yields no principal
		failed.principal = Clip(principal)
	}
	s.loginFailed(failed, unverified.Error())
}

// CollectLogins adds the server's authentications to a scrape.
func (s *Server) CollectLogins(out metrics.Samples) {
	for by, name := range mechanismNames {
		metrics.Logins(out, s.opts.Custom.listener(), name, s.logins.succeeded[by].Load(), s.logins.failed[by].Load())
	}
}

// checkPassword returns the login of a user whose password any Kafka listener accepts.
func (s *Server) checkPassword(r *http.Request, user, password string) (*login, error) {
	failed := failedLogin{remote: remote(r), by: byPassword, principal: auth.Principal(Clip(user))}
	if len(s.opts.Passwords) == 0 {
		return nil, s.refuseLogin(failed, http.StatusUnauthorized, "the node has no users with passwords")
	}
	prove := s.provePassword
	if c := s.opened(); c != nil && c.Kafka != nil {
		prove = s.proveOnce
	}
	return s.limitLogin(r, failed, user, func() (*login, error) {
		who := prove(r.Context(), user, password)
		if who == nil {
			return nil, s.refuseLogin(failed, http.StatusUnauthorized, wrongPassword)
		}
		s.logins.succeeded[byPassword].Add(1)
		return who, nil
	})
}

// proveOnce is like provePassword, but caches a correct password until the metadata change.
func (s *Server) proveOnce(ctx context.Context, user, password string) *login {
	at, hash := s.opened().Kafka.Store.Image().Offset(), sha256.Sum256([]byte(password))
	who := s.verified.find(at, user, hash)
	if who == nil {
		if who = s.provePassword(ctx, user, password); who != nil {
			s.verified.add(at, user, verifiedPassword{hash, who})
		}
	}
	return who
}

// provePassword returns nil for a wrong password. It asks the listeners concurrently, because each
// failure returns only after a delay.
func (s *Server) provePassword(ctx context.Context, user, password string) *login {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var accepted atomic.Pointer[login]
	var checks contain.Group
	for _, users := range s.opts.Passwords {
		checks.Go(func() {
			if proof, grant, err := users.ProvePassword(ctx, user, password); err == nil {
				who := granted(user, byPassword, grant)
				who.proof = proof
				accepted.Store(who)
				cancel()
			}
		})
	}
	checks.Wait()
	return accepted.Load()
}

// verifiedPasswords caches the passwords that were correct at one metadata offset. Clients send
// their password with each request, and a check takes milliseconds by design.
type verifiedPasswords struct {
	mu struct {
		contain.RWMutex
		offset metadata.Offset
		byUser map[string]verifiedPassword
	}
}

type verifiedPassword struct {
	hash  [sha256.Size]byte
	login *login // shared by requests
}

// find returns the cached login for a user's password; nil unless the password was verified at this
// metadata offset.
func (v *verifiedPasswords) find(at metadata.Offset, user string, hash [sha256.Size]byte) *login {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if p := v.mu.byUser[user]; v.mu.offset == at && p.hash == hash {
		return p.login
	}
	return nil
}

func (v *verifiedPasswords) add(at metadata.Offset, user string, p verifiedPassword) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.mu.offset != at || v.mu.byUser == nil {
		v.mu.offset, v.mu.byUser = at, map[string]verifiedPassword{}
	}
	v.mu.byUser[user] = p
}

// tokenMin is the minimum length of a token: a shorter token could be guessed.
const tokenMin = 20

// hasAdministrators reports whether the node has tokens or accepts client certificates.
func (s *Server) hasAdministrators() bool { return s.opts.Tokens != "" || s.opts.ClientCertificates }

func hasCertificate(r *http.Request) bool { return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 }

// administrator authenticates a request by its client certificate, or by a token from the file
// http.admin.tokens.
func (s *Server) administrator(r *http.Request) (*login, error) {
	if !s.hasAdministrators() {
		return nil, forbid("the node accepts neither tokens nor client certificates: " +
			"set http.admin.tokens or http.admin.ca and restart it; see docs/reference/http.md")
	}
	if err := s.foreignOrigin(r); err != nil {
		return nil, err
	}
	if hasCertificate(r) {
		return s.checkCertificate(r)
	}
	given := bearer(r)
	if s.opts.Tokens == "" || given == "" {
		need := "a client certificate"
		if s.opts.Tokens != "" {
			need = "the header 'Authorization: Bearer TOKEN'"
		}
		if callerOf(r).visitor {
			need = "a login"
		}
		return nil, askForLogin(r, "the request needs %s", need)
	}
	return s.checkToken(r, given)
}

// checkToken returns the login of a token of http.admin.tokens.
func (s *Server) checkToken(r *http.Request, given string) (*login, error) {
	// The file is small and changes are rare: reading the file on every request revokes a removed
	// token immediately.
	tokens, err := readTokens(s.opts.Tokens)
	if err != nil {
		s.opts.Logger.Error("tokens cannot be read; changes over HTTP are refused", "error", err)
		return nil, Refuse(http.StatusInternalServerError, kafka.ErrUnknownServerError.With("the node cannot read its tokens; its log has the reason"))
	}
	failed := failedLogin{remote: remote(r), by: byToken}
	return s.limitLogin(r, failed, given, func() (*login, error) {
		name := tokens.owner(given)
		if name == "" {
			return nil, s.refuseLogin(failed, http.StatusUnauthorized, unknownToken)
		}
		s.logins.succeeded[byToken].Add(1)
		return &login{principal: auth.Principal(name), by: byToken, valid: func() bool { return s.inTokenFile(given) }}, nil
	})
}

// bearer returns the token of a request, "" if it has none.
func bearer(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}

// inTokenFile reports whether a token is known to be one of http.admin.tokens.
func (s *Server) inTokenFile(token string) bool { return s.tokenOwner(token) != "" }

// tokenOwner returns the name of a token's owner; "" if the token is not known to be valid.
func (s *Server) tokenOwner(token string) string {
	if s.opts.Tokens == "" {
		return ""
	}
	tokens, _ := readTokens(s.opts.Tokens) // if the file cannot be read, no token is valid
	return tokens.owner(token)
}

// ownedToken is the hash of a valid token with the name of its owner.
type ownedToken struct {
	name string
	hash [sha256.Size]byte
}

type tokens []ownedToken

// owner returns the name of the token's owner, "" for an unknown token. The running time does not
// depend on how much of a token is right.
func (t tokens) owner(given string) (name string) {
	hash := sha256.Sum256([]byte(given))
	for i := range t {
		if subtle.ConstantTimeCompare(hash[:], t[i].hash[:]) == 1 {
			name = t[i].name
		}
	}
	return name
}

const hashedPrefix = "sha256:"

// readTokens reads a file with lines of the form NAME TOKEN or NAME sha256:HASH. Its errors contain
// no tokens.
func readTokens(file string) (tokens, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if text, err = textfile.Decode(text); err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	var all tokens
	number := 0
	for line := range bytes.Lines(text) {
		number++
		fields := strings.Fields(string(line))
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) != 2 {
			return nil, fmt.Errorf("%s, line %d: want NAME TOKEN or NAME sha256:HASH", file, number)
		}
		hash, err := hashOf(fields[1])
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", file, number, err)
		}
		all = append(all, ownedToken{fields[0], hash})
	}
	return all, nil
}

func hashOf(token string) (hash [sha256.Size]byte, err error) {
	digits, hashed := strings.CutPrefix(token, hashedPrefix)
	switch {
	case hashed:
		b, err := hex.DecodeString(digits)
		if err != nil || len(b) != len(hash) {
			return hash, errors.New("want sha256: and 64 hexadecimal digits")
		}
		return [sha256.Size]byte(b), nil
	case len(token) < tokenMin:
		return hash, fmt.Errorf("the token has fewer than %d characters", tokenMin)
	}
	return sha256.Sum256([]byte(token)), nil
}
