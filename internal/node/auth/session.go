package auth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
)

// The API keys that matter before authentication.
const (
	HandshakeKey    = 17
	AuthenticateKey = 36
	apiVersionsKey  = 18
)

// phase is how far a connection's authentication has progressed.
type phase int8

const (
	begun          phase = iota // accepts ApiVersions and SaslHandshake
	versionsKnown               // accepts SaslHandshake
	authenticating              // accepts SaslAuthenticate, or tokens without a request header after SaslHandshake 0
	authenticated               // accepts everything
	failed                      // accepts nothing
)

// reauthenticationPause is the minimum time between two authentications of a connection, not
// counting the first authentication (KIP-368).
const reauthenticationPause = time.Second

// Session is the authentication of one connection. Only Revoked and CheckDelegation may be called
// concurrently.
type Session struct {
	a         *Authenticator
	phase     phase
	mechanism string
	exchange  exchange
	bare      bool // SASL tokens arrive without a Kafka request header

	user    string                // set by the first authentication; never changes
	grant   atomic.Pointer[Grant] // the result of the last authentication
	expires time.Time
	began   time.Time // start of the last reauthentication; zero if there was none
}

// identity is the client that a successful SASL exchange has authenticated.
type identity struct {
	user    string
	grant   *Grant
	expires time.Time // zero if the identity does not expire
	refresh time.Time // when the client should authenticate again; set with expires
}

// NewSession returns the session of a new connection.
func (a *Authenticator) NewSession() *Session { return &Session{a: a} }

// Authenticated reports whether the client can send any request.
func (s *Session) Authenticated() bool { return s.phase == authenticated }

// Failed reports whether the connection must be closed after the last answer.
func (s *Session) Failed() bool { return s.phase == failed }

// Mechanism returns the mechanism of the last SaslHandshake, "" before the first.
func (s *Session) Mechanism() string { return s.mechanism }

// Principal returns the client's principal, "" before the first authentication.
func (s *Session) Principal() string {
	if s.user == "" {
		return ""
	}
	return Principal(s.user)
}

// ExpectsToken reports whether the client's next message is a bare SASL token without a request
// header, as after SaslHandshake version 0.
func (s *Session) ExpectsToken() bool { return s.bare && s.phase == authenticating }

// Admit checks a request other than SaslHandshake and SaslAuthenticate. After an error the
// connection must be closed. supported is false for an ApiVersions request of an unknown version,
// which the client may repeat.
func (s *Session) Admit(key int16, supported bool) error {
	switch {
	case s.phase == authenticated && !s.Expired():
		return nil
	case s.phase == authenticated:
		return ErrExpired
	case s.phase == begun && key == apiVersionsKey:
		if supported {
			s.phase = versionsKnown
		}
		return nil
	}
	s.phase = failed
	return errors.New("the client has not authenticated: this listener requires SASL")
}

// ErrExpired is the error of requests after the end of a session. Old clients that cannot
// reauthenticate open a new connection.
var ErrExpired = errors.New("the session has expired, and the client has not authenticated again")

// Expired reports whether the client has to authenticate again.
func (s *Session) Expired() bool {
	return !s.expires.IsZero() && s.a.opts.Clock.Now().After(s.expires)
}

// Revoked returns why the connection must be closed, if the credential with which the client has
// authenticated no longer exists.
func (s *Session) Revoked() error { return s.grant.Load().Revoked() }

// Handshake chooses the mechanism. After ErrIllegalSASLState an authenticated client can continue;
// after other errors the connection must be closed.
func (s *Session) Handshake(version int16, mechanism string) error {
	now := s.a.opts.Clock.Now()
	switch s.phase {
	case begun, versionsKnown:
	case authenticated:
		if s.expires.IsZero() {
			return kafka.ErrIllegalSASLState.With("the client is already authenticated, and its session does not expire")
		}
		if !s.began.IsZero() && now.Sub(s.began) < reauthenticationPause {
			return kafka.ErrIllegalSASLState.With("the client has authenticated again less than a second ago")
		}
		s.began = now
		if mechanism != s.mechanism {
			s.phase = failed
			return s.name(&Failure{User: s.user, Reason: "another mechanism for the same connection",
				Answer: fmt.Sprintf("authentication failed: a connection must use the same mechanism again, %s", s.mechanism)})
		}
	default:
		s.phase = failed
		return kafka.ErrIllegalSASLState.With("SaslHandshake during an authentication")
	}
	if !slices.Contains(s.a.Mechanisms(), mechanism) {
		s.phase = failed
		return kafka.ErrUnsupportedSASLMechanism.With("SASL mechanism %.50q is not enabled", mechanism)
	}
	s.phase, s.mechanism, s.bare = authenticating, mechanism, version == 0
	s.exchange = s.a.begin(mechanism)
	return nil
}

// Authenticate takes a message of the client and returns the answer. lifetime is the time after
// which the client has to authenticate again; 0 if the session does not expire or the exchange goes
// on. After a *Failure without an answer, the connection must be closed; if there is an answer, it
// is sent as if there were no error.
func (s *Session) Authenticate(ctx context.Context, message []byte) (answer []byte, lifetime time.Duration, err error) {
	if s.phase == authenticated {
		return nil, 0, kafka.ErrIllegalSASLState.With("SaslAuthenticate without SaslHandshake")
	}
	if s.phase != authenticating {
		s.phase = failed
		return nil, 0, &Failure{Reason: "SaslAuthenticate without SaslHandshake", Answer: "authentication failed: SaslAuthenticate without SaslHandshake"}
	}
	answer, who, err := s.exchange.next(ctx, message)
	if err != nil && answer != nil {
		return answer, 0, s.name(err)
	}
	if err == nil && who != nil {
		err = s.check(who.user)
	}
	if err == nil && who != nil && who.grant.Revoked() != nil {
		err = refuse(who.user, "the credential expired or was removed during the authentication")
	}
	if err != nil {
		s.phase, s.exchange = failed, nil
		return nil, 0, s.name(err)
	}
	if who == nil {
		return answer, 0, nil
	}
	s.phase, s.exchange, s.user = authenticated, nil, who.user
	s.grant.Store(who.grant)
	return answer, s.limit(who), nil
}

// check returns an error if the user name is invalid, or if the connection has already
// authenticated as another user.
func (s *Session) check(user string) error {
	switch {
	case !printable(user):
		return refuse("", "the user name is too long or has control characters")
	case s.user != "" && user != s.user:
		return &Failure{User: user, Reason: "another user for the same connection, which belongs to " + s.user,
			Answer: "authentication failed: a connection must authenticate again as the same user"}
	}
	return nil
}

// limit sets the end of the session: the earlier of connections.max.reauth.ms and the token's
// expiry.
func (s *Session) limit(who *identity) time.Duration {
	now, most := s.a.opts.Clock.Now(), s.a.opts.Security.SessionMax
	s.expires = who.expires
	refresh := who.refresh
	if end := now.Add(most); most > 0 && (s.expires.IsZero() || end.Before(s.expires)) {
		s.expires = end
	}
	if s.expires.IsZero() {
		return 0
	}
	if refresh.IsZero() || refresh.After(s.expires) {
		refresh = s.expires
	}
	return max(refresh.Sub(now), time.Millisecond) // 0 would mean no limit
}

// name adds the name of the SASL mechanism to a failure.
func (s *Session) name(err error) error {
	var f *Failure
	if !errors.As(err, &f) {
		f = refuse("", err.Error())
	}
	f.Mechanism = s.mechanism
	if f.Answer == wrongCredentials && (s.mechanism == config.ScramSHA256 || s.mechanism == config.ScramSHA512) {
		f.Answer = wrongScram + s.mechanism
	}
	return f
}
