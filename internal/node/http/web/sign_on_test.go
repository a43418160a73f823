package web

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"html"
	"log/slog"
	"maps"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/oauth2"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/signon"
)

const publicConsole = "https://tools.example/kafka/console/"

// signOnTest is a node behind a proxy, a browser, and a provider that a test can make misbehave.
// test/console has a real provider.
type signOnTest struct {
	*testing.T
	node *Server
	log  bytes.Buffer
	jar  *cookiejar.Jar

	metadata, claims map[string]any
	key              ed25519.PrivateKey
	secret           string
	accessToken      string
	asked, response  url.Values // the queries to the provider, and back
}

func keyOf(seed byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize))
}

func newSignOnTest(t *testing.T) *signOnTest {
	const issuer = "https://id.example"
	s := &signOnTest{T: t, node: guardedServer(t), key: keyOf(1), secret: "hunter2", metadata: map[string]any{
		"issuer": issuer, "authorization_endpoint": issuer + "/auth", "token_endpoint": issuer + "/token", "jwks_uri": issuer + "/keys"}}
	s.jar, _ = cookiejar.New(nil)
	c, o := s.node.node.Load(), &s.node.opts
	c.Metadata, s.node.closing = withSecret{c.Metadata}, t.Context()
	o.Logger, o.PublicURL = slog.New(slog.NewTextHandler(&s.log, nil)), &url.URL{Scheme: "https", Host: "tools.example", Path: "/kafka"}
	var err error
	o.SignOn, err = signon.New(signon.Options{Clock: clock.System{}, Transport: s, Client: config.SignOn{ClientID: "console", ClientSecret: "hunter2"},
		Tokens: config.OAuth{Issuer: issuer, SubjectClaim: "email", RolesClaim: "groups", Refresh: time.Hour}})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// RoundTrip is the provider.
func (s *signOnTest) RoundTrip(r *http.Request) (*http.Response, error) {
	var body any = s.metadata
	switch _, secret, _ := r.BasicAuth(); {
	case r.URL.Path == "/keys":
		body = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: keyOf(1).Public()}}}
	case r.URL.Path != "/token":
	case secret != s.secret:
		body = map[string]any{"error": "invalid_client", "error_description": "it is not " + secret}
	case oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) != s.asked.Get("code_challenge"):
		body = map[string]any{"error": "invalid_grant"}
	default:
		body = map[string]any{"access_token": cmp.Or(s.accessToken, "opaque"), "id_token": s.idToken()}
	}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	err := json.NewEncoder(w).Encode(body)
	return w.Result(), err
}

func (s *signOnTest) idToken() string {
	signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: s.key}, nil)
	token, err := jwt.Signed(signer).Claims(s.claims).Serialize()
	if err != nil {
		s.Fatal(err)
	}
	return token
}

func (s *signOnTest) request(page string) (*http.Request, *url.URL) {
	public, _ := url.Parse(publicConsole + page)
	r := httptest.NewRequest(http.MethodGet, "http://node/console/"+page, nil)
	for _, cookie := range s.jar.Cookies(public) {
		r.AddCookie(cookie)
	}
	return r, public
}

// get returns where a page leads, or else its status and text.
func (s *signOnTest) get(page string) string {
	r, public := s.request(page)
	w := httptest.NewRecorder()
	s.node.http.Handler.ServeHTTP(w, r)
	for _, cookie := range w.Result().Cookies() {
		if !cookie.Secure || !cookie.HttpOnly || len(cookie.String()) > 4096 {
			s.Errorf("cookie %v", cookie)
		}
	}
	s.jar.SetCookies(public, w.Result().Cookies())
	if next := w.Header().Get("Location") + strings.TrimPrefix(w.Header().Get("Refresh"), "0; url="); next != "" {
		return next
	}
	_, main, _ := strings.Cut(w.Body.String(), "<main")
	return fmt.Sprint(w.Code, html.UnescapeString(main))
}

// begin goes to the provider, which prepares a valid response.
func (s *signOnTest) begin(next string) {
	page := s.get("sso?next=" + url.QueryEscape(next))
	s.asked, _ = url.ParseQuery(strings.TrimPrefix(page, "https://id.example/auth?"))
	if s.asked.Get("redirect_uri") != publicConsole+"sso-callback" {
		s.Fatal(page)
	}
	s.response = url.Values{"state": s.asked["state"], "code": {"code"}}
	s.claims = map[string]any{"iss": s.metadata["issuer"], "aud": "console", "sub": "1", "email": "ann@example", "groups": []string{"ops"},
		"nonce": s.asked.Get("nonce"), "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix()}
}

func (s *signOnTest) finish() string { return s.get("sso-callback?" + s.response.Encode()) }

// who returns the principal and roles of the browser, or "nobody".
func (s *signOnTest) who() string {
	r, _ := s.request("")
	v, err := visitors{Server: s.node}.Visitor(r)
	if err != nil {
		return "nobody"
	}
	return fmt.Sprint(v.(*visitor).login.principal, v.(*visitor).login.roles)
}

func (s *signOnTest) want(got, part string) {
	s.Helper()
	if !strings.Contains(got, part) || strings.Contains(got, "hunter2") || strings.Contains(got, "eyJ") {
		s.Errorf("want %q and no secret in %s", part, got)
	}
}

func TestSignOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSignOnTest(t)
		s.want(s.get("login?next=topics"), publicConsole+"sso?next=topics")
		for range 3 * attemptsMax {
			s.get("sso")
			time.Sleep(time.Second)
		}
		s.begin("topic?name=a")
		s.get("sso") // in another tab
		if r, _ := s.request(""); len(r.Cookies()) != attemptsMax {
			t.Errorf("%d cookies", len(r.Cookies()))
		}
		s.claims["padding"] = strings.Repeat("x", 10_000)
		s.want(s.finish(), "topic?name=a")
		s.want(s.who(), "User:ann@example[")
		s.want(s.who(), "ops]")

		for _, pasted := range []string{s.idToken(), signedOn + s.idToken()} {
			if _, err := (visitors{Server: s.node}).Login(sent(), "", pasted); err == nil {
				t.Error("an ID token is valid without its login")
			}
		}

		time.Sleep(time.Hour + time.Second)
		s.want(s.who(), "nobody")
		if got := s.get(s.get("topics")); got != publicConsole+"sso?next=topics" {
			t.Errorf("an expired token leads to %s", got)
		}
		s.want(s.get("login?ended=sso&unsent=true"), "nothing was changed")
		s.begin("https://other.example/")
		if got := s.finish(); got != "./" {
			t.Errorf("the login leads to %s", got)
		}
		s.want(s.who(), "User:ann@example")
	})
}

func TestSignOnRefused(t *testing.T) {
	for cause, spoil := range map[string]func(*signOnTest){
		"nonce differs":           func(s *signOnTest) { delete(s.claims, "nonce") },
		"invalid audience":        func(s *signOnTest) { s.claims["aud"] = "kafka" },
		"invalid issuer":          func(s *signOnTest) { s.claims["iss"] = "https://other.example" },
		"another client":          func(s *signOnTest) { s.claims["azp"] = "other" },
		"no claim azp":            func(s *signOnTest) { s.claims["aud"] = []string{"console", "kafka"} },
		"no claim sub":            func(s *signOnTest) { delete(s.claims, "sub") },
		"is expired":              func(s *signOnTest) { s.claims["exp"] = time.Now().Unix() - 1 },
		"no claim email":          func(s *signOnTest) { delete(s.claims, "email") },
		"email_verified=false":    func(s *signOnTest) { s.claims["email_verified"] = false },
		config.SignOnRolesKey:     func(s *signOnTest) { delete(s.claims, "groups") },
		"too long for cookies":    func(s *signOnTest) { s.claims["padding"] = strings.Repeat("x", 20_000) },
		"matches the signature":   func(s *signOnTest) { s.key = keyOf(2) },
		"http.oidc.client.secret": func(s *signOnTest) { s.secret = "other" },
		"invalid_grant":           func(s *signOnTest) { s.asked.Set("code_challenge", "of another login") },
		"access_denied":           func(s *signOnTest) { s.response.Set("error", "access_denied") },
		"another issuer":          func(s *signOnTest) { s.response.Set("iss", "https://other.example") },
		"has no code":             func(s *signOnTest) { s.response.Del("code") },
		"has not begun":           func(s *signOnTest) { s.response.Set("state", "other") },
		"in this browser":         func(s *signOnTest) { s.jar, _ = cookiejar.New(nil) },
		"taken too long": func(s *signOnTest) {
			r, public := s.request("")
			time.Sleep(attemptMax)
			s.jar.SetCookies(public, r.Cookies())
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSignOnTest(t)
			s.begin("topics")
			spoil(s)
			s.want(s.finish(), cause)
			s.want(s.log.String(), cause)
			s.want(s.who(), "nobody")
		})
	}
}

func TestSignOnAudiences(t *testing.T) {
	for _, claims := range []map[string]any{{"aud": []string{"console"}}, {"aud": []string{"kafka", "console"}, "azp": "console"}} {
		synctest.Test(t, func(t *testing.T) {
			s := newSignOnTest(t)
			s.begin("topics")
			maps.Copy(s.claims, claims)
			s.finish()
			s.want(s.who(), "User:ann@example")
		})
	}
}

func TestSignOnWithAnAccessTokenChecksTheAddress(t *testing.T) {
	for verified, want := range map[bool]string{true: "User:ann@example", false: "nobody"} {
		synctest.Test(t, func(t *testing.T) {
			s := newSignOnTest(t)
			rules := config.OAuth{Issuer: "https://id.example", Audience: []string{config.AnyValue}, SubjectClaim: "email", Refresh: time.Hour}
			listener := auth.New(auth.Options{Clock: clock.System{}, Security: config.Security{Mechanisms: []string{config.OAuthBearer}, OAuth: rules},
				Fetch: func(context.Context) ([]byte, error) {
					return json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: s.key.Public()}}})
				}})
			var err error
			s.node.opts.SignOn, err = signon.New(signon.Options{Clock: clock.System{}, Transport: s, Tokens: rules, Listeners: []*auth.Authenticator{listener},
				Client: config.SignOn{ClientID: "console", ClientSecret: "hunter2", AccessToken: true}})
			if err != nil {
				t.Fatal(err)
			}
			s.begin("topics")
			s.accessToken = s.idToken()
			s.claims["email_verified"] = verified // only in the ID token
			s.finish()
			s.want(s.who(), want)
		})
	}
}

func TestSignOnDiscovery(t *testing.T) {
	for _, tc := range []struct{ member, value, want string }{
		{"issuer", "https://id.example/", `its name is "https://id.example/"`},
		{"token_endpoint", "http://id.example/token", "want https://"},
		{"jwks_uri", "", "want https://"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSignOnTest(t)
			right := s.metadata[tc.member]
			s.metadata[tc.member] = tc.value
			s.want(s.get("sso"), tc.want)
			s.metadata[tc.member] = right
			s.begin("") // a failure is not cached
		})
	}
}

// Behind a proxy, all users have the same address.
func TestSignOnAfterFailuresOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSignOnTest(t)
		s.node.opts.LoginFailures = 2
		for range 3 {
			s.begin("topics")
			delete(s.claims, "groups")
			s.want(s.finish(), "claim groups")
		}
		s.begin("topics")
		s.finish()
		s.want(s.who(), "User:ann@example")
	})
}

func TestSignOnLimitsRefusedCodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSignOnTest(t)
		s.node.opts.LoginFailures = 2
		logIn := func(browser *cookiejar.Jar) string {
			s.jar = browser
			s.begin("topics")
			s.finish()
			return s.who()
		}
		known := s.jar
		logIn(known)
		time.Sleep(2 * time.Hour)

		fresh, _ := cookiejar.New(nil)
		s.jar = fresh
		for _, want := range []string{"invalid_grant", "invalid_grant", "Too many failed logins"} {
			s.begin("topics")
			s.asked.Set("code_challenge", "of another login")
			s.want(s.finish(), want)
		}
		s.want(logIn(fresh), "nobody")
		s.want(logIn(known), "User:ann@example")
		r, _ := s.request("login")
		if _, err := (visitors{Server: s.node}).Login(r, "alice", "password of alice"); err != nil {
			t.Errorf("a password from the same address: %v", err)
		}
		time.Sleep(failureWindow)
		s.want(logIn(fresh), "User:ann@example")
	})
}

func TestSignOnRepeatedResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSignOnTest(t)
		fromProvider := func(page string) string { // without the strict cookie
			r, w := httptest.NewRequest(http.MethodGet, "http://node/console/"+page, nil), httptest.NewRecorder()
			r.Header.Set("Sec-Fetch-Site", "cross-site")
			s.node.http.Handler.ServeHTTP(w, r)
			return strings.TrimPrefix(w.Header().Get("Refresh"), "0; url=")
		}
		s.begin("topics")
		s.finish()
		s.claims["email"] = "eve@example"
		next := fromProvider("sso-callback?" + s.response.Encode())
		if direct, indirect := s.finish(), s.get(next); direct != "./" || indirect != "./" || s.log.Len() > 0 {
			t.Errorf("the response leads to %s, and from the provider to %s; log: %s", direct, indirect, &s.log)
		}
		s.want(s.who(), "User:ann@example")
		if again := fromProvider(next); again != "" {
			t.Errorf("%s leads on to %s", next, again)
		}
		time.Sleep(2 * time.Hour)
		s.want(s.finish(), "log in again")
		s.want(s.get(next), "log in again")
	})
}

func TestLoginPageOffersWhatWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSignOnTest(t)
		const password, token, other, sso, advice = ">Password<", ">Token<", " instead<", "with single sign-on", "with Kerberos"
		offers := func(want ...string) {
			t.Helper()
			page := s.get("login")
			got := slices.DeleteFunc([]string{password, token, other, sso, advice}, func(part string) bool { return !strings.Contains(page, part) })
			if !slices.Equal(got, want) {
				t.Errorf("the page has %q, want %q", got, want)
			}
		}
		o := &s.node.opts
		o.PasswordsOnlyRead = true // as with only GSSAPI
		offers(password, other, sso)
		o.Passwords = []*auth.Authenticator{auth.New(auth.Options{})}
		offers(token, sso)
		o.Tokens = ""
		offers(sso)
		o.SignOn = nil
		offers(advice)
		o.PasswordsOnlyRead = false
		offers(password)
	})
}
