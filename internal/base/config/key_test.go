package config

import (
	"slices"
	"strings"
	"testing"
)

func TestSecretsAreNotShown(t *testing.T) {
	const keys, registry = "sasl.oauthbearer.jwks.endpoint.url", "schema.registry.basic.auth.user.info"
	for value, want := range map[string]string{
		"https://user:p@ss@issuer/keys": "https://xxxxx@issuer/keys", "https://issuer/keys?of=a@b": "https://issuer/keys?of=a@b",
	} {
		if got := WithoutCredentials(keys, value); got != want {
			t.Errorf("%s is shown as %s, want %s", value, got, want)
		}
	}
	for _, set := range []string{
		registry + ":user:hunter2", registry + " user:hunter2", registry + "=hunter2", keys + "=ftp://user:hunter2@issuer",
		"schema.registry.url=https://user:hunter2@registry", "bucket=s3://user:hunter2@name", "bucket.endpoint=https://user:hunter2@store",
	} {
		if _, err := Load(Sources{Set: []string{set}}); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("--set %s: %v", set, err)
		}
	}
	c, err := Load(Sources{Set: []string{registry + "=user:hunter2", "rack=a"}, Environ: []string{"CHRONIK_SSL_KEYSTORE_PASSWORD=hunter2"}})
	if err != nil || !slices.Equal(c.SecretArguments(), []string{registry}) {
		t.Errorf("secrets among the arguments: %v, %v", c.SecretArguments(), err)
	}
}
