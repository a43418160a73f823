//go:build integration

package broker

import (
	"crypto/ed25519"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"chronik/internal/testing/vfstest"
)

// The OAuth tokens of Kafka's clients allow reads over HTTP, and no changes from other hosts
// without TLS.
func TestOAuthOverHTTP(t *testing.T) {
	t.Parallel()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	keys, _ := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public()}}})
	file := filepath.Join(t.TempDir(), "keys.json")
	if err := os.WriteFile(file, keys, 0o600); err != nil {
		t.Fatal(err)
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil)
	if err != nil {
		t.Fatal(err)
	}
	n := &securedNode{testNode: newNode(load(t, "/data", "kafka=sasl://127.0.0.1:0", "acl=true", "super.users=User:alice",
		"sasl.enabled.mechanisms=OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url=file:"+file, "http.reads.authorize=true",
		"sasl.oauthbearer.expected.issuer=*", "sasl.oauthbearer.expected.audience=kafka", "http.admin.tokens="+tokenFile(t)), vfstest.NewMem(0))}
	n.start(t)
	for _, tc := range []struct {
		user, audience, route string
		want                  int
	}{
		{"alice", "kafka", "GET /v1/topics", 200}, {"alice", "kafka", "GET /v1/search", 200}, {"eve", "kafka", "GET /v1/topics", 403},
		{"alice", "web", "GET /v1/topics", 401}, {"alice", "kafka", "POST /v1/topics", 401},
	} {
		now := time.Now()
		token, err := jwt.Signed(signer).Claims(jwt.Claims{Subject: tc.user, Audience: jwt.Audience{tc.audience},
			IssuedAt: jwt.NewNumericDate(now), Expiry: jwt.NewNumericDate(now.Add(time.Hour))}).Serialize()
		if err != nil {
			t.Fatal(err)
		}
		method, path, body := requestOf(tc.route)
		if status, text := n.send(t, caller{token: token}, method, path, body); status != tc.want {
			t.Errorf("%+v: status %d: %s", tc, status, text)
		}
		if method == "POST" {
			if status, text := n.send(t, caller{token: token, local: true}, method, path, body); status != 200 {
				t.Errorf("%+v on this host: status %d: %s", tc, status, text)
			}
			visitTab(t, n.testNode).login("", token).want("users", 200, "alice")
		}
	}
}
