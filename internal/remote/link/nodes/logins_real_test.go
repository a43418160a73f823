//go:build integration

package nodes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"chronik/internal/testing/nodetest"
)

// A node asks the issuer through the network of the operating system.
func TestLinkLogsInWithTokens(t *testing.T) {
	t.Parallel()
	nodetest.Real(t)
	var issued, used atomic.Int64
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if id, secret, _ := r.BasicAuth(); id != "link" || secret != linkSecret || r.FormValue("scope") != "kafka" {
			http.Error(w, `{"error":"invalid_client","error_description":"`+wrongSecret+`"}`, http.StatusUnauthorized)
			return
		}
		issued.Add(1)
		fmt.Fprint(w, `{"access_token":"abc","token_type":"bearer","expires_in":3600}`)
	}))
	t.Cleanup(issuer.Close)
	f := newFaked(t, startLinkNode(t))
	f.authenticate("OAUTHBEARER", func(message string) bool {
		used.Add(1)
		return message == "n,,\x01auth=Bearer abc\x01logicalCluster=lkc-1\x01\x01"
	}, "")
	oauth := map[string]string{"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": issuer.URL}
	module := func(secret, cluster string) string {
		return fmt.Sprintf(`OAuthBearerLoginModule required clientId="link" clientSecret=%q scope="kafka" extension_logicalCluster=%q;`, secret, cluster)
	}
	f.refuses(sent(oauth, "sasl.jaas.config", module(wrongSecret, "lkc-1")), "status 401")
	f.refuses(sent(oauth, "sasl.jaas.config", module(linkSecret, "lkc-2")), "SASL_AUTHENTICATION_FAILED")
	f.refuses(sent(oauth, "sasl.jaas.config", module("", ""), "sasl.oauthbearer.token.endpoint.url", "file:///data/token"), "needs a file")
	f.copies(sent(oauth, "sasl.jaas.config", module(linkSecret, "lkc-1")))
	if issued.Load() >= used.Load() {
		t.Errorf("%d tokens for %d logins", issued.Load(), used.Load())
	}
}
