package auth

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kerberos"
	"chronik/internal/cluster/metadata"
)

// Anonymous is Kafka's name for the principal of clients without authentication.
const Anonymous = "User:ANONYMOUS"

// Principal returns the name of a user in ACLs and logs.
func Principal(user string) string { return "User:" + user }

// Options configure an Authenticator.
type Options struct {
	Security  config.Security
	ClaimKeys ClaimKeys          // by default those of a listener
	Kerberos  *kerberos.Acceptor // needed by sessions with GSSAPI
	// Image returns the current metadata, which have the cluster's users; nil means that the
	// cluster has no users.
	Image func() *metadata.Image
	// Secret returns the secret from which the fake salts of unknown users are derived. It must be
	// the same on all nodes and unknown to clients. If Secret is nil, the cluster's secret is used.
	Secret func() []byte
	// DelegationSecret enables logins with delegation tokens. They need Barrier, which waits until
	// Image is current.
	DelegationSecret config.Secret
	Barrier          func(context.Context) error
	// Fetch returns the JWKS with the keys that verify tokens; nil reads the configured URL.
	Fetch  func(ctx context.Context) ([]byte, error)
	Clock  clock.Clock
	Logger *slog.Logger // may be nil
}

// Authenticator authenticates the clients of one listener.
type Authenticator struct {
	opts    Options
	scram   map[string]*scramMechanism
	tokens  *tokenVerifier  // nil without OAUTHBEARER
	hashing chans.Semaphore // slots for hashing passwords, which takes milliseconds
}

// New returns an Authenticator.
func New(o Options) *Authenticator {
	if o.Image == nil {
		empty := metadata.Empty()
		o.Image = func() *metadata.Image { return empty }
	}
	if o.Secret == nil {
		o.Secret = func() []byte { return ClusterSecret(o.Image()) }
	}
	if o.Fetch == nil {
		o.Fetch = issuerKeys(o.Security.OAuth).fetch
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	a := &Authenticator{opts: o, hashing: make(chans.Semaphore, max(1, runtime.GOMAXPROCS(0)/2)), scram: map[string]*scramMechanism{}}
	for _, m := range []*scramMechanism{newScram256(a), newScram512(a)} {
		a.scram[m.name] = m
	}
	if slices.Contains(o.Security.Mechanisms, config.OAuthBearer) {
		a.tokens = newTokenVerifier(&a.opts)
	}
	return a
}

// Maintain starts an update of the issuer's keys if one is due; ctx cancels the update. Maintain
// must be called about once a second, and does not block.
func (a *Authenticator) Maintain(ctx context.Context) {
	if a.tokens != nil {
		a.tokens.keys.maintain(ctx)
	}
}

// Mechanisms returns the enabled SASL mechanisms, sorted.
func (a *Authenticator) Mechanisms() []string { return a.opts.Security.Mechanisms }

// FailureDelay returns the delay before a failed authentication is answered.
func (a *Authenticator) FailureDelay() time.Duration { return a.opts.Security.FailureDelay }

// exchange is the authentication of one client with one mechanism.
type exchange interface {
	// next takes a message of the client and returns the answer. The exchange ends when next
	// returns an identity or an error. An error together with an answer does not end the exchange
	// yet: the client must acknowledge the answer.
	next(ctx context.Context, message []byte) (answer []byte, who *identity, err error)
}

// begin starts an exchange. The mechanism must be enabled.
func (a *Authenticator) begin(mechanism string) exchange {
	switch mechanism {
	case config.Plain:
		return &plain{a}
	case config.GSSAPI:
		return gssapi{a.opts.Kerberos.Begin(), a.opts.Clock}
	case config.OAuthBearer:
		return &bearer{verifier: a.tokens}
	}
	return &scramExchange{mechanism: a.scram[mechanism]}
}

// Failure is a failed authentication.
type Failure struct {
	Mechanism string
	User      string // the user name that the client claims; may be empty
	// Reason is for the log. It may reveal facts that clients must not learn, but no secrets. It is
	// empty if an earlier Failure of the same exchange has already reported the reason.
	Reason string
	Answer string // the message sent to the client
}

func (f *Failure) Error() string {
	if f.User == "" {
		return fmt.Sprintf("%s: %s", f.Mechanism, f.Reason)
	}
	return fmt.Sprintf("%s, user %q: %s", f.Mechanism, f.User, f.Reason)
}

// The answers to every failed authentication with a password. Programs look for these words of
// Kafka.
const (
	wrongCredentials = "Authentication failed: Invalid username or password"
	wrongScram       = "Authentication failed during authentication due to invalid credentials with SASL mechanism "
)

func refuse(user, reason string) *Failure {
	return &Failure{User: user, Reason: reason, Answer: wrongCredentials}
}

// checkAuthorizationID returns an error if a client wants to act as another user.
func checkAuthorizationID(id, user string) error {
	if id == "" || id == user {
		return nil
	}
	return &Failure{
		User: user, Reason: "the authorization ID is another user",
		Answer: "authentication failed: the authorization ID differs from the user name",
	}
}

// printable reports whether a user name can be part of a principal.
func printable(user string) bool {
	return user != "" && len(user) <= maxUser && !strings.ContainsFunc(user, func(r rune) bool { return r < ' ' || r == 0x7f || r == '\uFFFD' })
}

// maxUser is the length limit of user names, in bytes.
const maxUser = 1024

// ClusterSecret returns the cluster's secret. Below the cluster level that introduces it, the IDs
// of the data directories are used instead: they never change, and only clients with Describe on
// the cluster can learn them.
func ClusterSecret(img *metadata.Image) []byte {
	if secret := img.Secret(); secret != nil {
		return secret
	}
	secret := []byte(img.ClusterID())
	for _, v := range img.Formation() {
		secret = append(secret, v.Directory[:]...)
	}
	return secret
}

// Grant ties a login to the credential that it used, so that the login ends when the credential is
// removed. Users from the configuration file have a nil Grant, which is never revoked.
type Grant struct {
	exists func() bool
	what   string // names the credential in log messages
	// delegated means that the credential is a delegation token.
	delegated bool
	roles     []string
}

// Revoked returns an error if the credential no longer exists. It does not block, and is cheap
// enough to be called for each request.
func (g *Grant) Revoked() error {
	if g == nil || g.exists() {
		return nil
	}
	if g.delegated {
		return fmt.Errorf("%s has expired or was removed", g.what)
	}
	return fmt.Errorf("%s was removed", g.what)
}

// credentialGrant returns the Grant of a user of the cluster. A new password does not revoke the
// grant. Removing the user does, even if the user is created again before the grant is next
// checked.
func (a *Authenticator) credentialGrant(user, mechanism string, since metadata.Offset) *Grant {
	return &Grant{what: fmt.Sprintf("the %s credential of user %q", mechanism, user), exists: func() bool {
		c, ok := a.opts.Image().ScramCredential(user, mechanism)
		return ok && c.Since == since
	}}
}
