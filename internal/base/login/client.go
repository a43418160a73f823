package login

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/aws"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/config"
)

// NewTLS returns the TLS configuration of a client, without certificates.
func NewTLS(anyName bool) *tls.Config {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if anyName { // check the broker's certificate, but not its name
		conf.InsecureSkipVerify = true
		conf.VerifyConnection = func(state tls.ConnectionState) error {
			o := x509.VerifyOptions{Roots: conf.RootCAs, Intermediates: x509.NewCertPool()}
			for _, c := range state.PeerCertificates[1:] {
				o.Intermediates.AddCert(c)
			}
			_, err := state.PeerCertificates[0].Verify(o)
			return err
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

// NeedsMachine names the credentials that must come from a [Machine]; "" if there are none.
func (s *Settings) NeedsMachine() string {
	switch {
	case s.CAFile != "" || s.CertFile != "" || s.TokenFile != "":
		return "a file"
	case strings.EqualFold(s.Mechanism, MSKIAM) && s.AWS.ID == "":
		return "AWS credentials"
	}
	return ""
}

// SASL returns the mechanism; nil without authentication. For m, see [Settings.NeedsMachine].
func (s *Settings) SASL(m Machine) (sasl.Mechanism, error) {
	switch mechanism := strings.ToUpper(s.Mechanism); {
	case mechanism == MSKIAM:
		return aws.ManagedStreamingIAM(func(context.Context) (_ aws.Auth, err error) {
			keys := s.AWS
			if keys.ID == "" {
				keys, err = m.AWS(s.AWSRole)
			}
			return aws.Auth{AccessKey: keys.ID, SecretKey: keys.Secret, SessionToken: keys.SessionToken}, err
		}), nil
	case mechanism == config.OAuthBearer && s.Issuer != nil:
		return oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
			token, err := m.Tokens.Get(ctx, s.Issuer)
			return oauth.Auth{Token: token, Extensions: s.Extensions}, err
		}), nil
	case mechanism == config.OAuthBearer && s.TokenFile != "":
		return oauth.Oauth(func(context.Context) (oauth.Auth, error) {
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
		return nil, fmt.Errorf("sasl.mechanism=%s: want PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or %s", s.Mechanism, MSKIAM)
	case s.User == "" || s.Password == "":
		return nil, fmt.Errorf("%s needs username and password in sasl.jaas.config", mechanism.Name())
	}
	return mechanism, nil
}

// WithPassword returns a mechanism for passwords, by default SCRAM-SHA-256; nil for another name.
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
