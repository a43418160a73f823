package auth

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
)

func TestClaimedRoles(t *testing.T) {
	for _, tc := range []struct{ name, claims, want string }{
		{"groups", `{"groups": ["b", "a", "b"]}`, `["a" "b"] <nil>`},
		{"groups", `{"groups": []}`, `[] <nil>`},
		{"groups", `{"groups": "former admins,x"}`, `["former admins,x"]`},
		{"scope", `{"scope": "read write"}`, `["read" "write"]`},
		{"access.my.app.roles", `{"access": {"my.app": {"roles": ["a"]}}}`, `["a"]`},
		{"https://example.com/roles", `{"https://example.com/roles": ["a"]}`, `["a"]`},
		{"groups", `{"groups": null}`, "no claim groups"},
		{"a.b", `{"a": ["b"]}`, "no claim a.b"},
		{"groups", `{"groups": {}}`, "neither a string nor a list"},
		{"groups", `{"groups": ["a", 1]}`, "not a string"},
		{"groups", `{"groups": ["*"]}`, "not the name of a role"},
		{"groups", `{"groups": ["a\nb"]}`, "not the name of a role"},
		{"scp", `{"scp": "` + strings.Repeat("a ", claimedRolesMax+1) + `"}`, "the limit is 1000"},
	} {
		var claims map[string]any
		if err := json.Unmarshal([]byte(tc.claims), &claims); err != nil {
			t.Fatal(err)
		}
		roles, err := claimedRoles(claims, tc.name, config.RolesClaimKey)
		if got := fmt.Sprintf("%q %v", roles, err); !strings.Contains(got, tc.want) || (roles == nil) != (err != nil) {
			t.Errorf("%s of %.80s: %s, want %s", tc.name, tc.claims, got, tc.want)
		}
	}
}

func TestListenerWithRolesDecides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i, now := newIssuer(t), time.Now()
		listeners := []*Authenticator{i.authenticator(&now, nil), i.authenticator(&now, func(o *config.OAuth) { o.RolesClaim = "groups" })}
		claims := map[string]any{"iss": "https://issuer", "aud": "kafka", "sub": "bob", "iat": now.Unix(), "exp": now.Unix() + 60}
		if why := refusal(t, listeners[1], i.token(claims)); !strings.Contains(why, "no claim groups") {
			t.Errorf("SASL without the claim: %q", why)
		}
		if _, _, err := CheckTokenWithAny(t.Context(), listeners, i.token(claims)); err == nil {
			t.Error("a token without the claim is accepted")
		}
		claims["groups"] = "interns"
		if _, grant, err := CheckTokenWithAny(t.Context(), listeners, i.token(claims)); fmt.Sprint(grant.Roles()) != "[interns]" {
			t.Errorf("roles %v, %v", grant.Roles(), err)
		}
	})
}

// A token that lacks a required claim must not get in through another listener, without its roles.
func TestRequiredClaimKeepsDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newIssuer(t)
		now := time.Now()
		strict := i.authenticator(&now, func(o *config.OAuth) {
			o.RolesClaim = "groups"
			o.Required = config.RequiredClaims{"hd": {"example.com"}}
		})
		token := i.token(map[string]any{
			"iss": "https://issuer", "aud": "kafka", "sub": "bob", "groups": "interns", "iat": now.Unix(), "exp": now.Unix() + 60,
		})
		_, grant, err := CheckTokenWithAny(t.Context(), []*Authenticator{i.authenticator(&now, nil), strict}, token)
		if !strings.Contains(fmt.Sprint(err), "requires the claim hd") {
			t.Errorf("roles %v, error %v", grant.Roles(), err)
		}
	})
}
