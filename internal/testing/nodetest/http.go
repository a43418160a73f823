package nodetest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/api"
	"chronik/internal/node/http/console"
	"chronik/internal/testing/testkit"
)

// AliceToken is the token in a [TokenFile].
const AliceToken = "a-token-of-32-characters-for-alice"

// TokenFile returns a file with the token of alice.
func TokenFile(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte("# operators\nalice "+AliceToken+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// Get requests a path of the HTTP server.
func (n *Node) Get(t *testing.T, path string) (code int, body string) {
	t.Helper()
	_, addr := n.Serves()
	resp, err := HTTP(t).Get("http://" + addr + path)
	if err != nil {
		t.Fatal(err)
	}
	text := bodyOf(t, resp)
	return resp.StatusCode, string(text)
}

// Request sends a request with the token of alice. headers replace or, if empty, remove the
// usual ones.
func (n *Node) Request(t *testing.T, request, body string, headers ...string) (status int, text string) {
	t.Helper()
	_, addr := n.Serves()
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(testkit.Context(t, time.Minute), method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+AliceToken)
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(headers); i += 2 {
		if req.Header.Del(headers[i]); headers[i+1] != "" {
			req.Header.Set(headers[i], headers[i+1])
		}
	}
	resp, err := HTTP(t).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	b := bodyOf(t, resp)
	if n.Check != nil {
		n.Check(t, req, body, resp, b)
	}
	return resp.StatusCode, string(b)
}

// Change requests a change that must succeed.
func (n *Node) Change(t *testing.T, request, body string) (v api.ResultView) {
	t.Helper()
	status, text := n.Request(t, request, body)
	if status != 200 && status != 201 {
		t.Fatalf("%s %s: %d %s", request, body, status, text)
	}
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	if v.DryRun != strings.Contains(request, "dry_run=true") {
		t.Errorf("%s: dry_run is %v", request, v.DryRun)
	}
	return v
}

// WantRefused sends "METHOD PATH [BODY]" requests that must change nothing. The values are the
// status, code and field of the response.
func (n *Node) WantRefused(t *testing.T, requests map[string]string, headers ...string) {
	t.Helper()
	before := n.Image().Offset()
	for request, want := range requests {
		method, rest, _ := strings.Cut(request, " ")
		path, body, _ := strings.Cut(rest, " ")
		status, text := n.Request(t, method+" "+path, body, headers...)
		var p api.Problem
		if err := json.Unmarshal([]byte(text), &p); err != nil || p.Error == "" {
			t.Errorf("%s: response %s", request, text)
		}
		if got := strings.TrimSpace(fmt.Sprint(status, " ", p.Code, " ", p.Field)); got != want {
			t.Errorf("%s: %s, want %s (%s)", request, got, want, p.Error)
		}
	}
	if after := n.Image().Offset(); after != before {
		t.Errorf("refused requests changed the metadata from offset %d to %d", before, after)
	}
}

// WantJSON requests "METHOD PATH [BODY]". want is the status and a part of the response, which is
// compared without white space.
func (n *Node) WantJSON(t *testing.T, request, want string, headers ...string) {
	t.Helper()
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	status, text := n.Request(t, method+" "+path, body, headers...)
	dense := func(s string) string { return strings.Join(strings.Fields(s), "") }
	if code, part, _ := strings.Cut(want, " "); fmt.Sprint(status) != code || !strings.Contains(dense(text), dense(part)) {
		t.Errorf("%s: %d, want %s: %s", request, status, want, text)
	}
}

// AwaitJSON waits until a route responds with a body as wanted.
func AwaitJSON[V any](t *testing.T, n *Node, path string, want func(V) bool) (v V) {
	t.Helper()
	last := ""
	defer func() {
		if t.Failed() {
			t.Logf("last response to %s: %s", path, last)
		}
	}()
	testkit.Eventually(t, path, func() bool {
		var status int
		status, last = n.Request(t, "GET "+path, "")
		v = *new(V)
		return status == 200 && json.Unmarshal([]byte(last), &v) == nil && want(v)
	})
	return v
}

// ViewOf returns the response to a GET that must succeed.
func ViewOf[T any](t *testing.T, n *Node, path string) (v T) {
	t.Helper()
	if status, body := n.Get(t, path); status != 200 || json.Unmarshal([]byte(body), &v) != nil {
		t.Fatalf("%s: %d %s", path, status, body)
	}
	return v
}

// AwaitProblems waits until a node reports exactly these kinds of problems.
func (n *Node) AwaitProblems(t *testing.T, kinds ...string) (v api.HealthView) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("health: %+v", v)
		}
	}()
	testkit.Eventually(t, fmt.Sprint("the problems are ", kinds), func() bool {
		v = ViewOf[api.HealthView](t, n, "/v1/health")
		return slices.EqualFunc(v.Problems, kinds, func(p api.HealthProblem, kind string) bool { return p.Kind == kind })
	})
	return v
}

// Open starts a GET whose body the test reads bit by bit.
func (n *Node) Open(t *testing.T, path string, headers ...string) *http.Response {
	t.Helper()
	_, addr := n.Serves()
	req, err := http.NewRequestWithContext(testkit.Context(t, 3*time.Minute), http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := HTTP(t).Do(req)
	if err != nil || resp.StatusCode != 200 {
		t.Fatalf("%s: %+v, %v", path, resp, err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

// RecordStream is a client of server-sent events.
type RecordStream struct {
	*bufio.Scanner
	ID string
}

// Next returns the sorted values of the next records, or the error that ends the stream.
func (s *RecordStream) Next(t *testing.T, count int) string {
	t.Helper()
	var values []string
	for len(values) < count && s.Scan() {
		switch name, data, _ := strings.Cut(s.Text(), ": "); name {
		case "id":
			s.ID = data
		case "data":
			var e api.RecordsEvent
			if err := json.Unmarshal([]byte(data), &e); err != nil {
				t.Fatal(err)
			}
			if e.Error != "" {
				return e.Error
			}
			for _, r := range e.Records {
				values = append(values, *r.Value)
			}
		}
	}
	slices.Sort(values)
	return strings.Join(values, " ")
}

// Transport returns a transport on the test's machine that keeps no connections.
func Transport(t *testing.T) *http.Transport {
	return &http.Transport{DialContext: Dial(t), DisableKeepAlives: true}
}

// HTTP returns a client with a new [Transport].
func HTTP(t *testing.T) *http.Client { return &http.Client{Transport: Transport(t)} }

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
	text := bodyOf(b.t, resp)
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

// WithRegistry is the setting that gives a node a schema registry.
const WithRegistry = "schemas=127.0.0.1:0"

// Registry is a client of a node's REST API.
type Registry struct {
	T      *testing.T
	URL    string
	Header http.Header
}

// RegistryOf returns a client without credentials.
func RegistryOf(t *testing.T, n *Node) Registry {
	return Registry{t, n.SchemasURL(), http.Header{}}
}

// Try sends a request once, and returns the status and the body of the response.
func (r Registry) Try(method, path, body string) (int, string, error) {
	req, err := http.NewRequestWithContext(testkit.Context(r.T, time.Minute), method, r.URL+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Header, req.Close = r.Header, true
	resp, err := HTTP(r.T).Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// Send repeats a request after the errors that clients retry.
func (r Registry) Send(method, path, body string) (status int, text string) {
	r.T.Helper()
	testkit.Eventually(r.T, method+" "+path+" gets a response", func() bool {
		var err error
		if status, text, err = r.Try(method, path, body); err != nil {
			r.T.Fatal(err)
		}
		return status != http.StatusInternalServerError
	})
	return status, text
}

// Want checks that the response contains a text.
func (r Registry) Want(method, path, body, want string) {
	r.T.Helper()
	if _, got := r.Send(method, path, body); !strings.Contains(got, want) {
		r.T.Fatalf("%s %s: got %s, want %s", method, path, got, want)
	}
}

// Numbered returns a request for a schema that differs from those of other numbers, and is
// compatible with them.
func Numbered(n int) string {
	return fmt.Sprintf(`{"schema":%q}`, fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":"f%d_","type":"int","default":0}]}`, n))
}

// Register registers the schema [Numbered] n, and returns its ID.
func (r Registry) Register(subject string, n int) int {
	r.T.Helper()
	status, text := r.Send("POST", "/subjects/"+subject+"/versions", Numbered(n))
	var got struct{ ID int }
	if err := json.Unmarshal([]byte(text), &got); err != nil || status != http.StatusOK {
		r.T.Fatalf("register %d in %s: %d %s", n, subject, status, text)
	}
	return got.ID
}

// WantID expects that an ID stands for the schema [Numbered] n.
func (r Registry) WantID(id, n int) {
	r.T.Helper()
	r.Want("GET", fmt.Sprint("/schemas/ids/", id), "", fmt.Sprintf("f%d_", n))
}

// Purge deletes a subject permanently.
func (r Registry) Purge(subject string) {
	r.T.Helper()
	r.Want("DELETE", "/subjects/"+subject, "", "[")
	r.Want("DELETE", "/subjects/"+subject+"?permanent=true", "", "[")
}

// bodyOf reads and closes the body of a response.
func bodyOf(t testing.TB, resp *http.Response) []byte {
	t.Helper()
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return body
}
