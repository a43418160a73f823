package login

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/aws"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
)

// NewTLS returns the TLS configuration of a client, without certificates. With anyName, the
// broker's host name is not verified.
func NewTLS(anyName bool) *tls.Config {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if anyName { // check the broker's certificate, but not its name
		conf.InsecureSkipVerify = true
		conf.VerifyConnection = func(state tls.ConnectionState) error {
			return verifyChain(state, conf.RootCAs)
		}
	}
	return conf
}

// TLSConfig returns the configuration from the PEM texts; nil without TLS. See [Inline].
func (s *Settings) TLSConfig() (*tls.Config, error) {
	if !s.TLS {
		return nil, nil
	}
	conf := NewTLS(s.AnyName)
	if s.CA != "" {
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM([]byte(s.CA)) {
			return nil, errors.New("the truststore contains no PEM certificate")
		}
	}
	if s.Cert != "" {
		pair, err := tls.X509KeyPair([]byte(s.Cert), []byte(cmp.Or(s.Key, s.Cert)))
		if err != nil {
			return nil, fmt.Errorf("the keystore: %w", err)
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf, nil
}

// Machine provides credentials that are not in the properties.
type Machine struct {
	ReadFile func(name string) ([]byte, error)
	// AWS returns the keys of the machine's role, or else those of the environment.
	AWS    func(role bool) (AWSKeys, error)
	Tokens *Tokens
}

// NeedsMachine returns a description of the credentials that must come from a [Machine]; "" if none
// are needed.
func (s *Settings) NeedsMachine() string {
	switch {
	case s.CAFile != "" || s.CertFile != "" || s.TokenFile != "":
		return "a file"
	case strings.EqualFold(s.Mechanism, MSKIAM) && s.AWS.ID == "":
		return "AWS credentials"
	case s.UsesKerberos() && s.Kerberos.Exported == "":
		return "a keytab or ticket cache"
	}
	return ""
}

// SASL returns the mechanism; nil without authentication. For m, see [Settings.NeedsMachine].
func (s *Settings) SASL(m Machine) (sasl.Mechanism, error) {
	switch mechanism := strings.ToUpper(s.Mechanism); {
	case s.UsesKerberos():
		return s.Kerberos.Mechanism()
	case mechanism == MSKIAM:
		return aws.ManagedStreamingIAM(func(context.Context) (_ aws.Auth, err error) {
			keys := s.AWS
			if keys.ID == "" {
				keys, err = m.AWS(s.AWSRole)
			}
			return aws.Auth{AccessKey: keys.ID, SecretKey: keys.Secret, SessionToken: keys.SessionToken}, err
		}), nil
	case mechanism == config.OAuthBearer && s.Issuer != nil:
		return WithToken(func(ctx context.Context) (oauth.Auth, error) {
			token, err := m.Tokens.Get(ctx, s.Issuer)
			return oauth.Auth{Token: token, Extensions: s.Extensions}, err
		}), nil
	case mechanism == config.OAuthBearer && s.TokenFile != "":
		return WithToken(func(context.Context) (oauth.Auth, error) {
			text, err := m.ReadFile(s.TokenFile)
			return oauth.Auth{Token: strings.TrimSpace(string(text)), Extensions: s.Extensions}, err
		}), nil
	case mechanism == config.OAuthBearer:
		return nil, errors.New("OAUTHBEARER needs sasl.jaas.config and sasl.oauthbearer.token.endpoint.url")
	case !s.WithSASL:
		return nil, nil
	case mechanism == "" && s.User == "":
		return nil, errors.New("security.protocol asks for SASL, which needs sasl.mechanism and sasl.jaas.config")
	}
	mechanism := WithPassword(s.Mechanism, s.User, s.Password, s.Delegated)
	switch {
	case mechanism == nil:
		return nil, fmt.Errorf("sasl.mechanism=%s: want PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, GSSAPI or %s", s.Mechanism, MSKIAM)
	case s.User == "" || s.Password == "":
		return nil, fmt.Errorf("%s needs username and password in sasl.jaas.config", mechanism.Name())
	}
	return mechanism, nil
}

// WithPassword returns the named SASL mechanism for a user and password, by default SCRAM-SHA-256.
// It returns nil if the mechanism does not use passwords or is unknown.
func WithPassword(mechanism, user, password string, delegated bool) sasl.Mechanism {
	switch strings.ToUpper(mechanism) {
	case config.Plain:
		return plain.Auth{User: user, Pass: password}.AsMechanism()
	case config.ScramSHA256, "":
		return scram.Auth{User: user, Pass: password, IsToken: delegated}.AsSha256Mechanism()
	case config.ScramSHA512:
		return scram.Auth{User: user, Pass: password, IsToken: delegated}.AsSha512Mechanism()
	}
	return nil
}

// Issuer is where an OAUTHBEARER client gets its tokens.
type Issuer struct {
	URL, ClientID, Secret string
	Scopes                []string
}

const (
	// tokenMax is the timeout of a request for a token. The Kafka client has no timeout of its own
	// for it.
	tokenMax = 20 * time.Second
	// reuseMax limits how long a token is reused, so that a token that the brokers no longer accept
	// is soon replaced.
	reuseMax = time.Minute
)

// Token requests a token. The error does not quote the response: the user who chose the URL may
// have no permission to read it.
func (i *Issuer) Token(ctx context.Context) (string, error) {
	token, _, err := i.request(ctx)
	return token, err
}

// request is like Token, but also returns the token's lifetime, or reuseMax if the issuer names
// none.
func (i *Issuer) request(ctx context.Context) (string, time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, tokenMax)
	defer cancel()
	token, err := (&clientcredentials.Config{TokenURL: i.URL, ClientID: i.ClientID, ClientSecret: i.Secret, Scopes: i.Scopes}).Token(ctx)
	if refused, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		err = fmt.Errorf("status %d %s", refused.Response.StatusCode, refused.ErrorCode)
	}
	switch {
	case err != nil:
		return "", 0, errors.New(config.URLWithoutCredentials(fmt.Sprintf("get a token from %s: %v", i.URL, err)))
	case token.Expiry.IsZero():
		return token.AccessToken, reuseMax, nil
	}
	return token.AccessToken, time.Until(token.Expiry), nil
}

// Tokens lets connections share tokens, because issuers limit the rate of requests.
type Tokens struct {
	Clock clock.Clock

	mu   sync.Mutex
	kept map[[sha256.Size]byte]keptToken // keyed by a hash of all fields of the Issuer
}

type keptToken struct {
	text  string
	until time.Time
}

// Get returns a token that has at least half of its lifetime left: a broker ends a connection's
// session when its token expires.
func (t *Tokens) Get(ctx context.Context, i *Issuer) (string, error) {
	key, now := sha256.Sum256(fmt.Appendf(nil, "%q", *i)), t.Clock.Now()
	t.mu.Lock()
	maps.DeleteFunc(t.kept, func(_ [sha256.Size]byte, k keptToken) bool { return !now.Before(k.until) })
	k, ok := t.kept[key]
	t.mu.Unlock()
	if ok {
		return k.text, nil
	}
	text, lifetime, err := i.request(ctx)
	if err != nil {
		return "", err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.kept == nil {
		t.kept = map[[sha256.Size]byte]keptToken{}
	}
	t.kept[key] = keptToken{text, now.Add(min(lifetime/2, reuseMax))}
	return text, nil
}
