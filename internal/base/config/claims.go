package config

import (
	"fmt"
	"slices"
	"strings"
)

// The keys that say how a listener reads the claims of a token.
const (
	SubjectClaimKey   = "sasl.oauthbearer.sub.claim.name"
	RolesClaimKey     = "sasl.oauthbearer.roles.claim.name"
	RequiredClaimsKey = "sasl.oauthbearer.required.claims"
)

// RequiredClaims has the accepted values of each claim that a token must have, sorted.
type RequiredClaims map[string][]string

func requiredClaims(name string, field func(*Config) *RequiredClaims, doc string) Key {
	return Key{Name: name, Type: List, Valid: "CLAIM=VALUE,...", Doc: doc, set: func(c *Config, list string) error {
		required := RequiredClaims{}
		for _, pair := range SplitList(list) {
			claim, value, _ := strings.Cut(pair, "=")
			claim = strings.TrimSpace(claim)
			value = strings.TrimSpace(value)
			if claim == "" || value == "" {
				return fmt.Errorf("%q is not CLAIM=VALUE, such as hd=example.com", pair)
			}
			required[claim] = append(required[claim], value)
			slices.Sort(required[claim])
		}
		*field(c) = required
		return nil
	}}.own()
}

// mentions reports whether a key is set, even to an empty value.
func (c *Config) mentions(key string) bool {
	_, given := c.set[key]
	return given
}

func (o OAuth) readsRoles() bool { return o.RolesClaim != "" }

// RolesClaimUse reports whether a listener or single sign-on uses RolesClaimKey. If none does,
// omitted says that one could, and that no empty value of the key confirms it.
func (c *Config) RolesClaimUse() (used, omitted bool) {
	all := c.tokenListeners()
	if c.SignOn.ClientID != "" && !c.mentions(SignOnRolesKey) {
		all = append(all, c.SignOnTokens())
	}
	used = slices.ContainsFunc(all, OAuth.readsRoles)
	return used, !used && !c.mentions(RolesClaimKey) && len(all) > 0
}

// SignOnRolesUse is like RolesClaimUse, for the roles of single sign-on from either key.
func (c *Config) SignOnRolesUse() (used, omitted bool) {
	if c.SignOn.ClientID == "" {
		return false, false
	}
	used = c.SignOnTokens().readsRoles()
	return used, !used && !c.mentions(SignOnRolesKey)
}

// TakesRolesFromTokens reports whether users can have roles that the cluster does not store.
func (c *Config) TakesRolesFromTokens() bool {
	signOn, _ := c.SignOnRolesUse()
	return signOn || slices.ContainsFunc(c.tokenListeners(), OAuth.readsRoles)
}

// ListenerIgnoresSignOnRoles reports whether single sign-on reads roles, but a listener accepts
// tokens of the same issuer without them.
func (c *Config) ListenerIgnoresSignOnRoles() bool {
	signOn, _ := c.SignOnRolesUse()
	issuer := c.signOnIssuer()
	return signOn && slices.ContainsFunc(c.tokenListeners(), func(o OAuth) bool {
		return !o.readsRoles() && (o.Issuer == issuer || o.Issuer == AnyValue)
	})
}
