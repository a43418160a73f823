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
			oauth + "jwks.endpoint.url=file:/a", oauth + "expected.issuer=us", oauth + "expected.audience=a,b",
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
		oauth + "expected.audience=b,a":                                  "",
		oauth + "jwks.endpoint.url=file:/b":                              "",
		oauth + "expected.audience=A,b":                                  oauth + "expected.audience",
		oauth + "jwks.endpoint.url=https://issuer.example/keys":          oauth + "jwks.endpoint.url",
		"listener.name.sasl_plaintext." + oauth + "expected.issuer=them": oauth + "expected.issuer",
		users + `"two";`: "sasl.jaas.config",
	} {
		usual, got := logins(), logins(set)
		maps.DeleteFunc(got, func(key, value string) bool { return usual[key] == value })
		if differ := strings.Join(slices.Sorted(maps.Keys(got)), " "); differ != want {
			t.Errorf("with %s, %q differs, want %q", set, differ, want)
		}
	}
}
