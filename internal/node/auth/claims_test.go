package auth

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
)

// checkClaims logs in over SASL and HTTP with a token of cfo@corp that has further claims.
func checkClaims(t *testing.T, settings func(*config.OAuth), further, want string) {
	synctest.Test(t, func(t *testing.T) {
		i := newIssuer(t)
		now := time.Now()
		claims := map[string]any{"iss": "https://issuer", "aud": "kafka", "sub": "1", "email": "cfo@corp", "iat": now.Unix(), "exp": now.Unix() + 60}
		if err := json.Unmarshal([]byte("{"+further+"}"), &claims); err != nil {
			t.Fatal(err)
		}
		a := i.authenticator(&now, settings)
		why := refusal(t, a, i.token(claims))
		_, _, err := a.CheckToken(t.Context(), i.token(claims))
		if !strings.Contains(why, want) || (why == "") != (want == "") || (err == nil) != (want == "") {
			t.Errorf("%s: %q and %v, want %q", further, why, err, want)
		}
	})
}

func TestUnverifiedNames(t *testing.T) {
	for _, tc := range []struct{ subject, claims, want string }{
		{"email", ``, ""},
		{"email", `"email_verified": true`, ""},
		{"email", `"email_verified": "true"`, ""},
		{"email", `"email_verified": false`, "email_verified=false"},
		{"email", `"email_verified": "false"`, "email_verified=false"},
		{"email", `"xms_edov": false`, "xms_edov=false"},
		{"upn", `"email_verified": false, "upn": "CFO@corp"`, "email_verified=false"},
		{"sub", `"email_verified": false`, ""},
		{"phone_number", `"phone_number_verified": false, "phone_number": "+1"`, "phone_number_verified=false"},
	} {
		checkClaims(t, func(o *config.OAuth) { o.SubjectClaim = tc.subject }, tc.claims, tc.want)
	}
}

func TestRequiredClaims(t *testing.T) {
	for _, tc := range []struct {
		required     config.RequiredClaims
		claims, want string
	}{
		{config.RequiredClaims{"hd": {"a", "b"}}, `"hd": "b"`, ""},
		{config.RequiredClaims{"hd": {"a"}}, `"hd": "a b"`, `the token has ["a b"]`},
		{config.RequiredClaims{"hd": {"a"}, "tid": {"x"}}, `"hd": "a"`, config.RequiredClaimsKey + " requires the claim tid"},
		{config.RequiredClaims{"scope": {"b"}, "in.list": {"y"}}, `"scope": "a b", "in": {"list": ["x", "y"]}`, ""},
		{config.RequiredClaims{"mfa": {"true"}, "org": {"123456789"}}, `"mfa": true, "org": 123456789`, ""},
	} {
		checkClaims(t, func(o *config.OAuth) { o.Required = tc.required }, tc.claims, tc.want)
	}
}
