package nodetest

import (
	"html"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/console"
	"chronik/internal/testing/testkit"
)

// Tab is a browser at the console of a node.
type Tab struct {
	t      *testing.T
	node   *Node
	Cookie *http.Cookie
	Header http.Header
}

// VisitTab returns a browser without a session.
func VisitTab(t *testing.T, n *Node) Tab { return Tab{t: t, node: n} }

// Request gets a page, or posts a form, given as names and values.
func (b Tab) Request(page string, form ...string) (*http.Response, string) {
	b.t.Helper()
	method, values := http.MethodGet, url.Values{}
	for i := 0; i < len(form); i += 2 {
		method, values[form[i]] = http.MethodPost, form[i+1:i+2]
	}
	_, addr := b.node.Serves()
	req, err := http.NewRequestWithContext(testkit.Context(b.t, time.Minute), method, "http://"+addr+console.Path+page, strings.NewReader(values.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	for name := range b.Header {
		req.Header.Set(name, b.Header.Get(name))
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if b.Cookie != nil {
		req.AddCookie(b.Cookie)
	}
	resp, err := Transport(b.t).RoundTrip(req)
	if err != nil {
		b.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return resp, html.UnescapeString(string(text))
}

// Want requests a page, which must have the status, and part in its text or its redirection.
func (b Tab) Want(page string, status int, part string, form ...string) {
	b.t.Helper()
	if resp, text := b.Request(page, form...); resp.StatusCode != status || !strings.Contains(resp.Header.Get("Location")+text, part) {
		_, main, _ := strings.Cut(text, "<main")
		b.t.Errorf("%s: status %d, want %d with %q: %s", page, resp.StatusCode, status, part, main)
	}
}

// Login returns the browser with a session. A token is a secret without a user.
func (b Tab) Login(user, secret string) Tab {
	b.t.Helper()
	resp, text := b.Request("login", "user", user, "secret", secret)
	if len(resp.Cookies()) != 1 {
		b.t.Fatalf("login of %q: status %d: %s", user, resp.StatusCode, text)
	}
	b.Cookie = resp.Cookies()[0]
	return b
}

// At returns the browser, with its session, at another node.
func (b Tab) At(n *Node) Tab {
	b.node = n
	return b
}

// WantLoggedOut expects that the browser is sent to the login.
func (b Tab) WantLoggedOut() {
	b.t.Helper()
	b.Want("users", http.StatusSeeOther, "login")
}
