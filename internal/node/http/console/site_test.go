package console

import (
	"encoding/json"
	"errors"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"chronik/internal/node/http/api"
)

// markup is a name that breaks a page or a URL that does not escape it.
const markup = `<b id="x">a/b&c%d#e'</b>`

// site is a console on a node whose /v1 has fixed responses. The site is its own visitor.
type site struct {
	t        *testing.T
	console  http.Handler
	v1       *http.ServeMux
	readOnly string
	inImage  bool
	secret   string // the password that visitors need; "" for none

	mu    sync.Mutex
	calls []string // "METHOD URL BODY" of each call of /v1
	// healthCalls counts the requests for the health, which every page sends and calls omits.
	healthCalls int
}

// newSite takes a response for each pattern of a ServeMux: an http.HandlerFunc, an
// *api.StatusError, or a value to send as JSON. Other routes respond with 404.
func newSite(t *testing.T, responses map[string]any, more ...route) *site {
	s := &site{t: t, v1: http.NewServeMux()}
	s.console = newConsole(s, "test", append(allRoutes(), more...))
	for pattern, response := range responses {
		s.v1.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			switch response := response.(type) {
			case http.HandlerFunc:
				response(w, r)
			case *api.StatusError:
				w.WriteHeader(response.Status)
				_ = json.NewEncoder(w).Encode(api.Problem{Error: response.Text})
			default:
				_ = json.NewEncoder(w).Encode(response)
			}
		})
	}
	return s
}

func (s *site) Name() string     { return "alice" }
func (s *site) Ended() Ending    { return "" }
func (s *site) ReadOnly() string { return s.readOnly }

func (s *site) Visitor(r *http.Request) (Visitor, error) {
	if c, err := r.Cookie(SessionCookie); s.secret != "" && (err != nil || c.Value != "session") {
		return nil, ErrLoginNeeded
	}
	return s, nil
}

func (s *site) Login(_ *http.Request, _, secret string) (string, error) {
	if secret != s.secret {
		return "", errors.New("wrong user or password")
	}
	return "session", nil
}

func (s *site) Accepts() (passwords, tokens bool) { return true, true }

func (s *site) Logout(*http.Request) error { return nil }

func (s *site) InImage() bool { return s.inImage }

func (s *site) SignOnURL() string { return "" }

func (s *site) BeginSignOn(http.ResponseWriter, *http.Request, string) (string, error) {
	return "", http.ErrNotSupported
}

func (s *site) FinishSignOn(http.ResponseWriter, *http.Request) (session, next string, err error) {
	return "", "", http.ErrNotSupported
}

func (s *site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == v1("permissions") { // every page asks, so calls does not list it
		s.v1.ServeHTTP(w, r)
		return
	}
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(strings.NewReader(string(body)))
	s.mu.Lock()
	if r.URL.String() == v1("health") {
		s.healthCalls++
	} else {
		s.calls = append(s.calls, strings.TrimSpace(r.Method+" "+r.URL.String()+" "+string(body)))
	}
	s.mu.Unlock()
	s.v1.ServeHTTP(w, r)
}

// changes returns the calls of /v1 other than GET, and forgets all calls.
func (s *site) changes() (changes []string) {
	for _, call := range s.calls {
		if !strings.HasPrefix(call, "GET ") {
			changes = append(changes, call)
		}
	}
	s.calls = nil
	return changes
}

// get requests a page by its relative URL.
func (s *site) get(target string) response {
	return s.do(httptest.NewRequest(http.MethodGet, Path+target, nil))
}

// post sends a form, given as names and values.
func (s *site) post(target string, pairs ...string) response {
	return s.do(newPost(target, pairs...))
}

func newPost(target string, pairs ...string) *http.Request {
	values := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		values.Add(pairs[i], pairs[i+1])
	}
	r := httptest.NewRequest(http.MethodPost, Path+target, strings.NewReader(values.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return r
}

// do also checks what holds for all pages: markup stays text, and URLs are relative.
func (s *site) do(r *http.Request) response {
	s.t.Helper()
	w := httptest.NewRecorder()
	s.console.ServeHTTP(w, r)
	if strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") {
		for _, bad := range []string{`<b id=`, `href="/`, `src="/`, `action="/`, ` style="`, "ZgotmplZ"} {
			if strings.Contains(w.Body.String(), bad) {
				s.t.Errorf("%s contains %s:\n%s", r.URL, bad, w.Body)
			}
		}
	}
	return response{s.t, w}
}

type response struct {
	t *testing.T
	*httptest.ResponseRecorder
}

// want checks the status, and that the body contains each text, after HTML is unescaped.
func (r response) want(status int, texts ...string) response {
	r.t.Helper()
	if r.Code != status {
		r.t.Fatalf("status %d, want %d:\n%s", r.Code, status, r.main())
	}
	for _, text := range texts {
		if !strings.Contains(r.main(), text) {
			r.t.Errorf("the page lacks %q:\n%s", text, r.main())
		}
	}
	return r
}

// lacks checks that the body contains none of the texts.
func (r response) lacks(texts ...string) response {
	r.t.Helper()
	for _, text := range texts {
		if strings.Contains(r.main(), text) {
			r.t.Errorf("the page has %q:\n%s", text, r.main())
		}
	}
	return r
}

// main returns the unescaped body, without the frame if it is a page.
func (r response) main() string {
	body := r.Body.String()
	if _, rest, ok := strings.Cut(body, "<main "); ok {
		body, _, _ = strings.Cut(rest, "</main>")
	}
	return html.UnescapeString(body)
}
