//go:build integration

package connect

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

// The client that gets tokens from an issuer is in the login module or, since Kafka 4.1, in
// settings of its own.
func TestCommandConfigOfIssuer(t *testing.T) {
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, secret, _ := r.BasicAuth()
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"access_token": "%s %s %s", "token_type": "Bearer"}`, id, secret, r.FormValue("scope"))
	}))
	defer issuer.Close()
	const module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required "
	for _, settings := range []map[string]string{
		{"sasl.jaas.config": module + `clientId="app" clientSecret="secret" scope="kafka";`},
		{"sasl.jaas.config": module + ";", "sasl.oauthbearer.client.credentials.client.id": "app", "sasl.oauthbearer.client.credentials.client.secret": "secret",
			"sasl.oauthbearer.scope": "kafka"},
	} {
		settings["security.protocol"], settings["sasl.mechanism"] = "SASL_PLAINTEXT", "OAUTHBEARER"
		settings["sasl.oauthbearer.token.endpoint.url"] = issuer.URL
		var s security
		if err := s.apply(settings); err != nil || s.token == nil {
			t.Fatalf("%v: %v", settings, err)
		}
		if token, err := s.token(t.Context()); token != "app secret kafka" || err != nil {
			t.Errorf("%v: token %q, %v", settings, token, err)
		}
	}
}
