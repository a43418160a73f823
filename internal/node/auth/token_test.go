package auth

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"chronik/internal/base/config"
)

// issuer signs tokens and publishes its keys.
type issuer struct {
	t  testing.TB
	mu struct {
		sync.Mutex
		keys    []jose.JSONWebKey // the last one signs
		fetched int
		fails   int // further requests
	}
}

func newIssuer(t testing.TB) *issuer {
	i := &issuer{t: t}
	i.rotate("first")
	return i
}

// rotate replaces all keys.
func (i *issuer) rotate(id string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		i.t.Fatal(err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.keys = []jose.JSONWebKey{{Key: key, KeyID: id, Algorithm: "ES256", Use: "sig"}}
}

func (i *issuer) fetch(context.Context) ([]byte, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.fetched++
	if i.mu.fails > 0 {
		i.mu.fails--
		return nil, errors.New("unreachable")
	}
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	for _, k := range i.mu.keys {
		set.Keys = append(set.Keys, k.Public())
	}
	return json.Marshal(set)
}

func (i *issuer) token(claims map[string]any) string {
	i.t.Helper()
	i.mu.Lock()
	key := i.mu.keys[len(i.mu.keys)-1]
	i.mu.Unlock()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, (&jose.SignerOptions{}).WithType("JWT"))
	if err != nil {
		i.t.Fatal(err)
	}
	token, err := jwt.Signed(signer).Claims(claims).Serialize()
	if err != nil {
		i.t.Fatal(err)
	}
	return token
}

func (i *issuer) authenticator(now *time.Time, change func(*config.OAuth)) *Authenticator {
	o := config.OAuth{KeysURL: "https://issuer/keys", Issuer: "https://issuer", Audience: []string{"other", "kafka"}, SubjectClaim: "sub", Skew: 30 * time.Second, Refresh: time.Hour}
	if change != nil {
		change(&o)
	}
	return New(Options{Clock: fixed{now: now}, Fetch: i.fetch, Secret: func() []byte { return nil }, Security: config.Security{Mechanisms: []string{config.OAuthBearer}, OAuth: o}})
}

// refusal authenticates with a token and returns why it is refused, "" if it is not.
func refusal(t testing.TB, a *Authenticator, token string) string {
	t.Helper()
	s := a.NewSession()
	if err := s.Handshake(1, config.OAuthBearer); err != nil {
		t.Fatal(err)
	}
	answer, _, err := s.Authenticate(t.Context(), []byte("n,,\x01auth=Bearer "+token+"\x01\x01"))
	if s.Authenticated() {
		return ""
	}
	var f, after *Failure
	if !errors.As(err, &f) || string(answer) != `{"status":"invalid_token"}` || s.Failed() {
		t.Fatalf("answer %q, %v", answer, err)
	}
	_, _, err = s.Authenticate(t.Context(), []byte{1})
	if !errors.As(err, &after) || after.Answer != invalidToken || after.Reason != "" || !s.Failed() {
		t.Fatalf("after the client has acknowledged the refusal: %v", err)
	}
	if strings.Contains(f.Reason, token) {
		t.Errorf("the reason has the token: %s", f.Reason)
	}
	return f.Reason
}

func claims(now time.Time, change map[string]any) map[string]any {
	c := map[string]any{"iss": "https://issuer", "aud": []string{"kafka"}, "sub": "alice", "iat": now.Unix(), "exp": now.Add(time.Hour).Unix()}
	for k, v := range change {
		if c[k] = v; v == nil {
			delete(c, k)
		}
	}
	return c
}

func TestTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now, i := time.Now(), newIssuer(t)
		for _, tc := range []struct {
			change map[string]any
			want   string
		}{
			{nil, ""}, {map[string]any{"aud": "kafka"}, ""}, {map[string]any{"exp": now.Add(-20 * time.Second).Unix()}, ""},
			{map[string]any{"exp": now.Add(-40 * time.Second).Unix()}, "expired"},
			{map[string]any{"iat": now.Add(time.Minute).Unix()}, "issued in the future"},
			{map[string]any{"nbf": now.Add(time.Minute).Unix()}, "not valid yet"},
			{map[string]any{"iss": "https://other"}, "invalid issuer"}, {map[string]any{"iss": nil}, "invalid issuer"},
			{map[string]any{"aud": "web"}, "invalid audience"}, {map[string]any{"aud": nil}, "invalid audience"},
			{map[string]any{"sub": nil}, "no claim sub"}, {map[string]any{"sub": 5}, "wrong type"}, {map[string]any{"sub": ""}, "no claim sub"},
			{map[string]any{"exp": nil}, "no exp"}, {map[string]any{"iat": nil}, "no iat"},
		} {
			got := refusal(t, i.authenticator(&now, nil), i.token(claims(now, tc.change)))
			if (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
				t.Errorf("%v: %q, want %q", tc.change, got, tc.want)
			}
		}
		unchecked := func(o *config.OAuth) { o.Issuer, o.Audience, o.SubjectClaim = "*", []string{"*"}, "client" }
		if got := refusal(t, i.authenticator(&now, unchecked), i.token(claims(now, map[string]any{"iss": "x", "aud": nil, "client": "web"}))); got != "" {
			t.Errorf("without the checks of issuer and audience: %s", got)
		}
	})
}

// Tokens without a signature, or with one that anyone can make from the public key, are refused.
func TestForgedTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now, i := time.Now(), newIssuer(t)
		a := i.authenticator(&now, nil)
		valid := i.token(claims(now, nil))
		parts := strings.Split(valid, ".")
		secret, _ := json.Marshal(i.mu.keys[0].Public())
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: secret}, (&jose.SignerOptions{}).WithHeader("kid", "first"))
		if err != nil {
			t.Fatal(err)
		}
		symmetric, err := jwt.Signed(signer).Claims(claims(now, nil)).Serialize()
		if err != nil {
			t.Fatal(err)
		}
		other := newIssuer(t)
		embedded, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: other.mu.keys[0].Key},
			(&jose.SignerOptions{EmbedJWK: true}).WithHeader("kid", "other").WithHeader("jku", "https://other/keys").WithHeader("x5u", "https://other/certificate"))
		if err != nil {
			t.Fatal(err)
		}
		withKey, err := jwt.Signed(embedded).Claims(claims(now, nil)).Serialize()
		if err != nil {
			t.Fatal(err)
		}
		for name, token := range map[string]string{
			"alg none":            "eyJhbGciOiJub25lIn0." + parts[1] + ".",
			"HMAC":                symmetric,
			"key in the token":    withKey,
			"other key":           other.token(claims(now, nil)),
			"another's signature": parts[0] + "." + strings.Split(i.token(claims(now, map[string]any{"sub": "root"})), ".")[1] + "." + parts[2],
			"no JWT":              "opaque",
		} {
			if refusal(t, a, token) == "" {
				t.Errorf("%s: accepted", name)
			}
		}
	})
}

// New keys are fetched when a token names one, but clients cannot cause more than one request in
// ten seconds.
func TestKeyRotation(t *testing.T) { synctest.Test(t, testKeyRotation) }

func testKeyRotation(t *testing.T) {
	now, i := time.Now(), newIssuer(t)
	a := i.authenticator(&now, nil)
	ok := func(why string) {
		t.Helper()
		if got := refusal(t, a, i.token(claims(now, nil))); got != "" {
			t.Errorf("%s: %s", why, got)
		}
	}
	ok("first key")
	old := i.token(claims(now, nil))
	now = now.Add(fetchPause)
	i.rotate("second")
	ok("after a rotation")
	if refusal(t, a, old) == "" {
		t.Error("a token of a removed key is accepted")
	}
	now = now.Add(fetchPause)
	i.rotate("second")
	ok("after a rotation that keeps the ID")
	before := i.mu.fetched
	stranger := newIssuer(t)
	for n := range 50 {
		stranger.rotate(strings.Repeat("x", n))
		refusal(t, a, stranger.token(claims(now, nil)))
	}
	if i.mu.fetched != before {
		t.Errorf("%d requests for unknown keys", i.mu.fetched-before)
	}
	i.mu.fails = 1000
	now = now.Add(2 * time.Hour)
	ok("while the issuer is unreachable")
	now = now.Add(fetchPause)
	if got := refusal(t, a, stranger.token(claims(now, nil))); !strings.Contains(got, "unreachable") {
		t.Errorf("the reason lacks the failed request: %s", got)
	}
}

// The first clients wait for one request together.
func TestKeysAreFetchedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now, i := time.Now(), newIssuer(t)
		a := i.authenticator(&now, nil)
		token := i.token(claims(now, nil))
		var group sync.WaitGroup
		for range 20 {
			group.Go(func() {
				if _, err := a.tokens.verify(t.Context(), token); err != nil {
					t.Error(err)
				}
			})
		}
		group.Wait()
		if i.mu.fetched != 1 {
			t.Errorf("%d requests", i.mu.fetched)
		}
	})
}

func FuzzBearer(f *testing.F) {
	now, i := time.Now(), newIssuer(f)
	f.Add("n,a=alice,\x01host=x\x01auth=Bearer " + newIssuer(f).token(claims(now, nil)) + "\x01\x01")
	f.Add("n,,\x01auth=Bearer eyJhbGciOiJub25lIn0.e30.\x01\x01")
	f.Fuzz(func(t *testing.T, message string) {
		synctest.Test(t, func(t *testing.T) {
			s := i.authenticator(&now, nil).NewSession()
			_ = s.Handshake(1, config.OAuthBearer)
			_, _, _ = s.Authenticate(t.Context(), []byte(message))
			if s.Principal() != "" {
				t.Errorf("authenticated with %q", message)
			}
		})
	})
}
