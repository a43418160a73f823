package signon

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/oauth2"
	"golang.org/x/sync/singleflight"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/node/auth"
)

// requestMax limits each request to the provider.
const requestMax = 10 * time.Second

// ErrNoTokens means that the provider was asked to redeem a code, and has not done so.
var ErrNoTokens = errors.New("cannot get the tokens")

// Options configure a Provider.
type Options struct {
	Client    config.SignOn
	Tokens    config.OAuth          // see [config.Config.SignOnTokens]
	Listeners []*auth.Authenticator // those with OAUTHBEARER, which verify access tokens
	Clock     clock.Clock
	Logger    *slog.Logger
	Transport http.RoundTripper // replaces the network in tests
}

// Provider signs users on at one issuer.
type Provider struct {
	opts       Options
	idTokens   *auth.Authenticator
	discovered atomic.Pointer[endpoints]
	discovery  singleflight.Group // anyone can begin a login, at any rate
}

// New returns a Provider.
func New(o Options) (*Provider, error) {
	p, rules := &Provider{opts: o}, o.Tokens
	if o.Client.AccessToken { // the ID token need not have the claims for principal and roles
		rules.SubjectClaim, rules.RolesClaim = "sub", ""
	}
	rules.KeysURL, rules.Audience = "", []string{o.Client.ClientID}
	p.idTokens = auth.New(auth.Options{
		Security:  config.Security{Mechanisms: []string{config.OAuthBearer}, OAuth: rules},
		ClaimKeys: auth.ClaimKeys{Subject: config.SignOnSubjectKey, Roles: config.SignOnRolesKey, Required: config.SignOnRequiredKey},
		Fetch:     p.keys, Clock: o.Clock, Logger: o.Logger,
	})
	if _, err := p.client(); err != nil {
		return nil, err
	}
	return p, nil
}

// Attempt is a login in progress.
type Attempt struct {
	State    string // ties the provider's response to the browser
	Nonce    string // ties the ID token to the attempt
	Verifier string // ties the code to the attempt
	Callback string // the redirect URI
}

// Begin returns a new attempt, and the page of the provider at which the user logs in.
func (p *Provider) Begin(ctx context.Context, callback string) (a Attempt, page string, err error) {
	e, err := p.discover(ctx)
	if err != nil {
		return a, "", err
	}
	a = Attempt{State: rand.Text(), Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier(), Callback: callback}
	return a, p.flow(e, a).AuthCodeURL(a.State, oauth2.S256ChallengeOption(a.Verifier), oauth2.SetAuthURLParam("nonce", a.Nonce)), nil
}

func (p *Provider) flow(e *endpoints, a Attempt) *oauth2.Config {
	c, style := &p.opts.Client, oauth2.AuthStyleInHeader
	if c.ClientSecret == "" || len(e.AuthMethods) > 0 && !slices.Contains(e.AuthMethods, "client_secret_basic") {
		style = oauth2.AuthStyleInParams
	}
	scopes := c.Scopes
	if !slices.Contains(scopes, "openid") {
		scopes = append([]string{"openid"}, scopes...)
	}
	return &oauth2.Config{
		ClientID: c.ClientID, ClientSecret: string(c.ClientSecret), RedirectURL: a.Callback, Scopes: scopes,
		Endpoint: oauth2.Endpoint{AuthURL: e.Authorization, TokenURL: e.Token, AuthStyle: style},
	}
}

// Finish takes the query with which the provider has sent the browser back, and returns the token
// for [Provider.Check]. Its errors contain no secrets.
func (p *Provider) Finish(ctx context.Context, a Attempt, response url.Values) (token string, err error) {
	switch {
	case response.Get("state") != a.State:
		return "", errors.New("the response belongs to another login: its state differs")
	// RFC 9207. With one issuer, nothing can be mixed up, so iss may be missing: Keycloak announces
	// it for a whole realm, but can leave it out for a client.
	case response.Has("iss") && response.Get("iss") != p.opts.Tokens.Issuer:
		return "", fmt.Errorf("the response comes from another issuer, %.100q", response.Get("iss"))
	case response.Has("error"):
		return "", p.refusal(response.Get("error"), response.Get("error_description"))
	case response.Get("code") == "":
		return "", errors.New("the provider's response has no code")
	}
	tokens, err := p.redeem(ctx, a, response.Get("code"))
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrNoTokens, err)
	}
	id, _ := tokens.Extra("id_token").(string)
	if id == "" {
		return "", errors.New("the provider has sent no ID token: allow the scope openid for the client")
	}
	if _, _, err := p.idTokens.CheckToken(ctx, id); err != nil {
		return "", fmt.Errorf("the ID token is refused: %w", err)
	}
	switch c := claimsOf(id); {
	case c.Nonce != a.Nonce:
		return "", errors.New("the ID token belongs to another login: its nonce differs")
	case c.Party != "" && c.Party != p.opts.Client.ClientID:
		return "", fmt.Errorf("the ID token was issued to another client, %.100q", c.Party)
	case c.Party == "" && slices.ContainsFunc(c.Audience, func(a string) bool { return a != p.opts.Client.ClientID }):
		return "", fmt.Errorf("the ID token has several audiences, %.100q, and no claim azp: "+
			"let the provider add the claim, or remove the other audiences", c.Audience)
	case c.Subject == "":
		return "", errors.New("the ID token has no claim sub: let the provider add it")
	case !p.opts.Client.AccessToken:
		return id, nil
	}
	user, _, err := p.Check(ctx, tokens.AccessToken)
	if err != nil {
		return "", fmt.Errorf("no Kafka listener accepts the access token (%s=access): %w", config.SignOnTokenKey, err)
	}
	if err := auth.CheckVerified(claimsOf(id).all, user); err != nil { // often only the ID token tells
		return "", fmt.Errorf("the ID token is refused: %w", err)
	}
	return tokens.AccessToken, nil
}

// redeem exchanges a code for tokens.
func (p *Provider) redeem(ctx context.Context, a Attempt, code string) (*oauth2.Token, error) {
	e, err := p.discover(ctx)
	if err != nil {
		return nil, err
	}
	client, err := p.client()
	if err != nil {
		return nil, err
	}
	// A redirect would carry the code and the secret to another address.
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	tokens, err := p.flow(e, a).Exchange(context.WithValue(ctx, oauth2.HTTPClient, client), code, oauth2.VerifierOption(a.Verifier))
	if refused, ok := errors.AsType[*oauth2.RetrieveError](err); ok { // its text may quote the whole response
		return nil, p.refusal(cmp.Or(refused.ErrorCode, refused.Response.Status), refused.ErrorDescription)
	}
	return tokens, err
}

// refusal returns an error response of the provider (RFC 6749, sections 4.1.2.1 and 5.2).
func (p *Provider) refusal(code, description string) error {
	advice := ""
	switch code {
	case "invalid_client", "unauthorized_client":
		advice = "; check " + config.SignOnClientKey + " and " + config.SignOnSecretKey
	case "invalid_scope":
		advice = "; check " + config.SignOnScopesKey
	}
	if secret := p.opts.Client.ClientSecret; secret != "" {
		description = strings.ReplaceAll(description, string(secret), secret.String())
	}
	return fmt.Errorf("the provider has refused the login: %.400q%s", strings.TrimSuffix(code+": "+description, ": "), advice)
}

// Check returns the user of a token that Finish has returned, at any node.
func (p *Provider) Check(ctx context.Context, token string) (user string, _ *auth.Grant, _ error) {
	if p.opts.Client.AccessToken {
		return auth.CheckTokenWithAny(ctx, p.opts.Listeners, token)
	}
	return p.idTokens.CheckToken(ctx, token)
}

// Expired reports whether a token that Check refuses has expired, so that a new one would help.
func (p *Provider) Expired(token string) bool {
	return p.opts.Clock.Now().After(claimsOf(token).Expiry.Time())
}

type claims struct {
	jwt.Claims
	Nonce string `json:"nonce"`
	Party string `json:"azp"`
	all   map[string]any
}

// claimsOf does not verify the token. A malformed token has no claims.
func claimsOf(token string) (c claims) {
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	text, err := base64.RawURLEncoding.DecodeString(payload)
	if err != nil || json.Unmarshal(text, &c) != nil || json.Unmarshal(text, &c.all) != nil {
		return claims{}
	}
	return c
}
