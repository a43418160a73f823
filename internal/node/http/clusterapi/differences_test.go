package clusterapi

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/node/observe/health"
)

func TestLoginsThatDiffer(t *testing.T) {
	const oauth, users = "sasl.oauthbearer.", "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_a="
	logins := func(set ...string) health.Settings {
		settings := map[string]config.Setting{}
		for _, s := range append([]string{
			"kafka=sasl://127.0.0.1:9092", "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER", users + `"one";`,
			oauth + "jwks.endpoint.url=file:/a", oauth + "expected.issuer=https://us", oauth + "expected.audience=a,b",
			"http=127.0.0.1:6092", "http.oidc.client.id=console",
		}, set...) {
			name, value, _ := strings.Cut(s, "=")
			settings[name] = config.Setting{Value: value}
		}
		cfg, err := config.New(settings)
		if err != nil {
			t.Fatal(err)
		}
		values := health.Settings{}
		addLogins(values, cfg)
		return values
	}
	for set, want := range map[string]string{
		oauth + "expected.audience=b,a":                                          "",
		oauth + "jwks.endpoint.url=file:/b":                                      "",
		oauth + "expected.audience=A,b":                                          oauth + "expected.audience",
		oauth + "jwks.endpoint.url=https://issuer.example/keys":                  oauth + "jwks.endpoint.url",
		"listener.name.sasl_plaintext." + oauth + "expected.issuer=https://them": "http.oidc.issuer " + oauth + "expected.issuer",
		users + `"two";`: "sasl.jaas.config",

		oauth + "roles.claim.name=groups":       "http.oidc.roles.claim.name " + oauth + "roles.claim.name",
		oauth + "required.claims=hd=a":          "http.oidc.required.claims " + oauth + "required.claims",
		"http.oidc.sub.claim.name=upn":          "http.oidc.sub.claim.name",
		"http.oidc.client.id=":                  "http.oidc.client.id",
		"http.oidc.client.secret=new":           "",
		"http.oidc.issuer=https://us":           "",
		"http.oidc.issuer=https://them":         "http.oidc.issuer",
		"http.oidc.scopes=email,openid,profile": "",
		"http.oidc.scopes=groups":               "http.oidc.scopes",
		"http.oidc.token=access":                "http.oidc.token",
	} {
		usual, got := logins(), logins(set)
		maps.DeleteFunc(got, func(key, value string) bool { return usual[key] == value })
		if differ := strings.Join(slices.Sorted(maps.Keys(got)), " "); differ != want {
			t.Errorf("with %s, %q differs, want %q", set, differ, want)
		}
	}
}
