package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
)

// SignOn configures the console's login by OpenID Connect.
type SignOn struct {
	ClientID     string // empty if single sign-on is disabled
	ClientSecret Secret // empty for a public client
	Issuer       string // see [Config.SignOnTokens] for the default
	Scopes       []string
	AccessToken  bool // the access token names the principal and roles, not the ID token
}

// Keys of single sign-on that messages name.
const (
	SignOnClientKey = "http.oidc.client.id"
	SignOnSecretKey = "http.oidc.client.secret"
	SignOnIssuerKey = "http.oidc.issuer"
	SignOnScopesKey = "http.oidc.scopes"
	SignOnTokenKey  = "http.oidc.token"
)

var signOnKeys = []Key{
	text(SignOnClientKey, "", func(c *Config) *string { return &c.SignOn.ClientID }, nil,
		"The console's client ID at an OpenID Connect provider. It enables single sign-on. "+
			"Register the redirect URI http.public.url + /console/sso-callback.").own(),
	password(SignOnSecretKey, func(c *Config) *string { return (*string)(&c.SignOn.ClientSecret) },
		"The secret of http.oidc.client.id; empty for a public client. Set it in a file or the environment.").own(),
	text(SignOnIssuerKey, "", func(c *Config) *string { return &c.SignOn.Issuer }, checkPublicURL,
		"The URL of the OpenID Connect provider, exactly as in the iss claim. The default is sasl.oauthbearer.expected.issuer.").own(),
	Key{Name: SignOnScopesKey, Type: List, Default: "profile,email",
		Doc: "The scopes that single sign-on requests in addition to openid.",
		set: func(c *Config, value string) error {
			c.SignOn.Scopes = SplitList(value)
			return nil
		}}.own(),
	oneOf(SignOnTokenKey, []string{"id", "access"}, []bool{false, true}, func(c *Config) *bool { return &c.SignOn.AccessToken },
		"Which token supplies the principal and roles after single sign-on. An access token must be one that an OAUTHBEARER listener "+
			"would accept.").own(),
}

// SignOnTokens returns how single sign-on reads tokens: like the listener with OAUTHBEARER that
// expects its issuer, or else like the first one, or else by the settings for all listeners. Of
// several listeners for one issuer, one that reads roles decides, or their DENY would not apply.
func (c *Config) SignOnTokens() OAuth {
	all := append(c.tokenListeners(), c.OAuth)
	o := all[max(0, slices.IndexFunc(all[:len(all)-1], func(o OAuth) bool { return o.Issuer == c.SignOn.Issuer }))]
	for _, other := range all[:len(all)-1] {
		if o.RolesClaim == "" && other.RolesClaim != "" && (other.Issuer == o.Issuer || other.Issuer == AnyValue) {
			other.Issuer = o.Issuer
			o = other
		}
	}
	o.Issuer = cmp.Or(c.SignOn.Issuer, o.Issuer)
	return o
}

// tokenListeners returns the settings of the listeners with OAUTHBEARER.
func (c *Config) tokenListeners() (all []OAuth) {
	for i, l := range c.Kafka {
		if s := c.SecurityOf(i); l.SASL && slices.Contains(s.Mechanisms, OAuthBearer) {
			all = append(all, s.OAuth)
		}
	}
	return all
}

func (c *Config) checkSignOn() error {
	if c.SignOn.ClientID == "" {
		if c.SignOn.Issuer != "" || c.SignOn.ClientSecret != "" || c.SignOn.AccessToken {
			return errors.New("single sign-on needs " + SignOnClientKey)
		}
		return nil
	}
	switch issuer, err := url.Parse(c.SignOnTokens().Issuer); {
	case c.SignOn.ClientID == AnyValue:
		return fmt.Errorf("%s=%s is invalid: want the console's client ID at the provider", SignOnClientKey, AnyValue)
	case c.HTTP == "":
		return errors.New("single sign-on needs the console: set http=https://host:port")
	case err != nil || issuer.Host == "" || checkPublicURL(issuer.String()) != nil:
		return fmt.Errorf("single sign-on needs %s, the URL of the provider", SignOnIssuerKey)
	}
	return nil
}

// CheckSignOnListeners returns an error if the Kafka listeners do not suit single sign-on. Load
// does not check that, because --secure chooses their protocol after a first Load.
func (c *Config) CheckSignOnListeners() error {
	switch {
	case c.SignOn.ClientID == "":
	case c.AuthenticatingListeners() == 0:
		return errors.New("single sign-on would protect nothing, because no Kafka listener requires a login: " +
			"use a sasl+tls:// listener, or client certificates")
	case c.SignOn.AccessToken && len(c.tokenListeners()) == 0:
		return fmt.Errorf("%s=access needs a listener with OAUTHBEARER in sasl.enabled.mechanisms", SignOnTokenKey)
	}
	return nil
}

// RolesClaimUse reports whether a listener or single sign-on takes roles from tokens. If none does,
// omitted says that tokens are accepted, and that no empty value of the key confirms it.
func (c *Config) RolesClaimUse() (used, omitted bool) {
	all := c.tokenListeners()
	if c.SignOn.ClientID != "" {
		all = append(all, c.SignOnTokens())
	}
	used = slices.ContainsFunc(all, func(o OAuth) bool { return o.RolesClaim != "" })
	_, given := c.set[RolesClaimKey]
	return used, !used && !given && len(all) > 0
}
