package auth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"slices"

	"chronik/internal/base/certs"
	"chronik/internal/base/config"
	"chronik/internal/base/textfile"
)

const (
	keysBytesMax = 1 << 20
	redirectsMax = 10
)

// issuerKeys is the source of a listener's JWKS.
type issuerKeys config.OAuth

// fetch returns the JWKS.
func (k issuerKeys) fetch(ctx context.Context) ([]byte, error) {
	if path, ok := config.FileOfURL(k.KeysURL); ok {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		return readDocument(file, k.KeysURL)
	}
	client, err := IssuerClient(config.OAuth(k))
	if err != nil {
		return nil, err
	}
	return GetFromIssuer(ctx, client, k.KeysURL)
}

// readDocument reads and closes body, which comes from address.
func readDocument(body io.ReadCloser, address string) ([]byte, error) {
	defer func() { _ = body.Close() }()
	text, err := io.ReadAll(io.LimitReader(body, keysBytesMax+1))
	if err == nil && len(text) > keysBytesMax {
		err = fmt.Errorf("more than %d bytes", keysBytesMax)
	}
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", config.URLWithoutCredentials(address), err)
	}
	return text, nil
}

// IssuerClient returns an HTTP client that trusts the issuer's authorities.
func IssuerClient(o config.OAuth) (*http.Client, error) {
	roots, err := issuerKeys(o).authorities()
	if err != nil {
		return nil, err
	}
	return &http.Client{CheckRedirect: checkRedirect, Transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots.Pool}}}, nil
}

// GetFromIssuer returns a document that an issuer publishes, such as its keys.
func GetFromIssuer(ctx context.Context, client *http.Client, address string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		return nil, fmt.Errorf("%w; set %s to the file with that authority", err, config.IssuerCAKey)
	}
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		_ = response.Body.Close()
		return nil, fmt.Errorf("%s returned %s", config.URLWithoutCredentials(address), response.Status)
	}
	return readDocument(response.Body, address)
}

// checkRedirect refuses redirects from HTTPS to plain HTTP, and too many redirects.
func checkRedirect(next *http.Request, before []*http.Request) error {
	if before[0].URL.Scheme == "https" && next.URL.Scheme != "https" {
		return errors.New("redirected to an address without TLS")
	}
	if len(before) >= redirectsMax {
		return fmt.Errorf("redirected %d times", redirectsMax)
	}
	return nil
}

// authorities returns the certificate authorities for the issuer's server; a nil pool means the
// system's authorities. The file is read on every call, so that it can be replaced.
func (k issuerKeys) authorities() (certs.Trust, error) {
	if k.CA == "" {
		return certs.Trust{}, nil
	}
	trust, err := certs.ReadTrust(k.CA, k.CAPasswords)
	if err != nil {
		return trust, fmt.Errorf("the issuer's truststore (%[1]s and %[1]s.password, or the options in sasl.jaas.config): %w", config.IssuerCAKey, err)
	}
	return trust, nil
}

// CheckIssuerFiles returns an error if a file that tokens depend on cannot be read. An issuer that
// does not respond does not prevent the start.
func CheckIssuerFiles(ctx context.Context, c *config.Config, log *slog.Logger) error {
	for i, l := range c.Kafka {
		s := c.SecurityOf(i)
		if !l.SASL || !slices.Contains(s.Mechanisms, config.OAuthBearer) {
			continue
		}
		keys := issuerKeys(s.OAuth)
		trust, err := keys.authorities()
		certs.WarnSkipped(log, keys.CA, trust.Skipped)
		if _, isFile := config.FileOfURL(keys.KeysURL); isFile {
			_, err = keys.fetch(ctx)
		}
		if err != nil {
			return fmt.Errorf("listener %s: the keys of OAUTHBEARER: %w", l.Given, err)
		}
	}
	return nil
}
