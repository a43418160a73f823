package signon

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/node/auth"
)

// endpointsMax is how long the provider's endpoints are cached.
const endpointsMax = 5 * time.Minute

// endpoints are the provider's metadata (OpenID Connect Discovery 1.0, section 3).
type endpoints struct {
	Issuer        string   `json:"issuer"`
	Authorization string   `json:"authorization_endpoint"`
	Token         string   `json:"token_endpoint"`
	Keys          string   `json:"jwks_uri"`
	AuthMethods   []string `json:"token_endpoint_auth_methods_supported"`

	fetched time.Time
}

func (p *Provider) discover(ctx context.Context) (*endpoints, error) {
	if e := p.discovered.Load(); e != nil && p.opts.Clock.Now().Sub(e.fetched) < endpointsMax {
		return e, nil
	}
	_, err, _ := p.discovery.Do("", func() (any, error) {
		return nil, contain.Do(func() error { return p.fetchEndpoints(context.WithoutCancel(ctx)) })
	})
	if err != nil {
		return nil, fmt.Errorf("cannot use the provider in %s: %w", config.SignOnIssuerKey, err)
	}
	return p.discovered.Load(), nil
}

func (p *Provider) fetchEndpoints(ctx context.Context) error {
	issuer := p.opts.Tokens.Issuer
	address := strings.TrimSuffix(issuer, "/") + "/.well-known/openid-configuration"
	text, err := p.get(ctx, address)
	if err != nil {
		return err
	}
	e := &endpoints{fetched: p.opts.Clock.Now()}
	if err := json.Unmarshal(text, e); err != nil {
		return fmt.Errorf("%s is not a provider's configuration: %w", address, err)
	}
	if e.Issuer != issuer {
		return fmt.Errorf("its name is %.200q, not %q", e.Issuer, issuer)
	}
	for _, endpoint := range []string{e.Authorization, e.Token, e.Keys} {
		u, err := url.Parse(endpoint)
		if err != nil || u.Host == "" || u.Scheme != "https" && !strings.HasPrefix(issuer, u.Scheme+":") {
			return fmt.Errorf("%s has the endpoint %.200q: want https:// URLs for authorization, tokens and keys", address, endpoint)
		}
	}
	p.discovered.Store(e)
	return nil
}

// keys returns the JWKS that verifies ID tokens.
func (p *Provider) keys(ctx context.Context) ([]byte, error) {
	e, err := p.discover(ctx)
	if err != nil {
		return nil, err
	}
	return p.get(ctx, e.Keys)
}

func (p *Provider) get(ctx context.Context, address string) ([]byte, error) {
	client, err := p.client()
	if err != nil {
		return nil, err
	}
	return auth.GetFromIssuer(ctx, client, address)
}

func (p *Provider) client() (*http.Client, error) {
	client, err := auth.IssuerClient(p.opts.Tokens)
	if err != nil {
		return nil, err
	}
	if client.Timeout = requestMax; p.opts.Transport != nil {
		client.Transport = p.opts.Transport
	}
	return client, nil
}
