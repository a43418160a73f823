package nodes

import (
	"crypto/ed25519"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

var issuerKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))

// keysFile returns a file with the issuer's public key.
func keysFile(t *testing.T) string {
	t.Helper()
	keys, _ := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: issuerKey.Public()}}})
	file := filepath.Join(t.TempDir(), "keys.json")
	if err := os.WriteFile(file, keys, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// The OAuth tokens of Kafka's clients allow reads over HTTP, and no changes from other hosts
// without TLS.
func TestOAuthOverHTTP(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: issuerKey}, nil)
		if err != nil {
			t.Fatal(err)
		}
		n := &nodetest.Secured{Node: nodetest.NewNode(t, nodetest.Load(t, "/data", "kafka=sasl://127.0.0.1:0", "acl=true", "super.users=User:alice",
			"sasl.enabled.mechanisms=OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url=file:"+keysFile(t), "http.reads.authorize=true",
			"sasl.oauthbearer.expected.issuer=*", "sasl.oauthbearer.expected.audience=kafka", "http.admin.tokens="+nodetest.TokenFile(t)), vfstest.NewMem(0))}
		n.Serve(t)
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
			if status, text := n.Send(t, nodetest.Caller{Token: token}, method, path, body); status != tc.want {
				t.Errorf("%+v: status %d: %s", tc, status, text)
			}
			if method == "POST" {
				if status, text := n.Send(t, nodetest.Caller{Token: token, Local: true}, method, path, body); status != 200 {
					t.Errorf("%+v on this host: status %d: %s", tc, status, text)
				}
				nodetest.VisitTab(t, n.Node).Login("", token).Want("users", 200, "alice")
			}
		}
	})
}
