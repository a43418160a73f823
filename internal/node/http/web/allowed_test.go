package web

import (
	"crypto/tls"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/node/http/console"
)

// openServer is a node without security, on loopback.
func openServer(t *testing.T) *Server {
	s := guardedServer(t)
	s.opts.Tokens, s.opts.Passwords, s.opts.AuthorizeReads = "", nil, false
	s.opts.ReadsAnonymously = func(netip.Addr) bool { return true }
	return s
}

// sent returns a change from this host. Each detail is NAME=VALUE: a header, or from, host, proto,
// tls or user.
func sent(details ...string) *http.Request {
	r := httptest.NewRequest(http.MethodPost, "http://127.0.0.1:6092/v1/topics", nil)
	r.RemoteAddr = "127.0.0.1:1"
	for _, detail := range details {
		switch name, value, _ := strings.Cut(detail, "="); name {
		case "from":
			r.RemoteAddr = value + ":1"
		case "host":
			r.Host = value
		case "proto":
			r.ProtoMinor = 0
		case "tls":
			r.TLS = &tls.ConnectionState{}
		case "user":
			r.SetBasicAuth(value, "password of "+value)
		default:
			r.Header.Set(name, value)
		}
	}
	return r
}

// wantChanges checks in which modes of http.changes a client may make changes, at /v1 and in the
// console.
func wantChanges(t *testing.T, s *Server, want string, details ...string) {
	t.Helper()
	var routes, pages []string
	for mode, name := range []string{"auto", "on", "tokens", "off"} {
		s.opts.Changes = config.HTTPChanges(mode)
		r, end := withCaller(sent(details...))
		if _, err := s.allowed(r); err == nil {
			routes = append(routes, name)
		}
		end()
		if v, err := (visitors{Server: s}).Visitor(sent(details...)); err == nil && v.ReadOnly() == "" {
			pages = append(pages, name)
		}
	}
	if strings.Join(routes, " ") != want || strings.Join(pages, " ") != want {
		t.Errorf("%q may make changes at /v1 with %v, and in the console with %v; want %q", details, routes, pages, want)
	}
}

func TestChangesWithoutSecurity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openServer(t)
		s.opts.Names = []string{"machine"}
		wantChanges(t, s, "auto on")
		wantChanges(t, s, "auto on", "host=localhost:6092", "Origin=http://localhost:6092", "Sec-Fetch-Site=same-origin")
		wantChanges(t, s, "auto on", "host=[::1]:6092")
		for _, proxy := range [][]string{
			{"X-Forwarded-For=192.0.2.7"}, {"Forwarded=for=192.0.2.7"}, {"Via=1.1 proxy"}, {"X-Real-IP=192.0.2.7"}, {"proto"},
			{"host=machine"}, {"host=192.0.2.1"}, {"Origin=https://example.com", "Sec-Fetch-Site=same-origin"},
		} {
			wantChanges(t, s, "on", proxy...)
		}
		wantChanges(t, s, "", "host=rebound.example:6092")
		wantChanges(t, s, "", "Sec-Fetch-Site=cross-site")
		wantChanges(t, s, "", "Sec-Fetch-Site=same-site")

		s.opts.PublicURL = &url.URL{Scheme: "https", Host: "example.com"} // a proxy need not show signs
		wantChanges(t, s, "on")
		s.opts.PublicURL, s.loopback = nil, false
		wantChanges(t, s, "on")
		wantChanges(t, s, "on", "from=192.0.2.7", "host=machine")
		wantChanges(t, s, "", "from=192.0.2.7", "host=rebound.example")

		s.loopback, s.opts.Tokens = true, guardedServer(t).opts.Tokens // the tokens say who may
		wantChanges(t, s, "on")
		s.opts.Tokens, s.opts.ReadsAnonymously = "", nil // Kafka's clients need certificates
		wantChanges(t, s, "")
	})
}

func TestChangesByNetworkAlias(t *testing.T) {
	for _, row := range []struct {
		image   string
		mode    config.HTTPChanges
		details []string
		allowed bool
	}{
		{"/data", config.ChangesOn, []string{"host=kafka:6092"}, true},
		{"/data", config.ChangesOn, []string{"host=kafka:6092", "Origin=http://kafka:6092"}, false},
		{"/data", config.ChangesOn, []string{"host=rebound.example:6092"}, false},
		{"/data", config.ChangesAuto, []string{"host=kafka:6092"}, false},
		{"", config.ChangesOn, []string{"host=kafka:6092"}, false},
	} {
		t.Setenv(config.EnvImageData, row.image)
		synctest.Test(t, func(t *testing.T) {
			s := openServer(t)
			s.opts.Changes, s.loopback = row.mode, false
			r, end := withCaller(sent(row.details...))
			defer end()
			if _, err := s.allowed(r); row.allowed != (err == nil) {
				t.Errorf("%+v: %v", row, err)
			}
			if _, err := (visitors{Server: s}).Visitor(sent(row.details...)); err == nil {
				t.Errorf("%+v: the console admits the name", row)
			}
		})
	}
}

func TestChangesWithLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		const token, elsewhere = "Authorization=Bearer token-of-alice-20-bytes", "from=192.0.2.7"
		wantChanges(t, s, "")
		wantChanges(t, s, "auto on tokens", token, elsewhere)
		wantChanges(t, s, "auto on", "user=alice")
		wantChanges(t, s, "auto on", "user=alice", elsewhere, "tls")
		wantChanges(t, s, "on", "user=alice", elsewhere)
		wantChanges(t, s, "", "user=mallory")
		wantChanges(t, s, "", "user=alice", "Sec-Fetch-Site=cross-site")
	})
}

// No route may skip the check that makes a node read-only, or the check of the origin.
func TestEveryChangeIsChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		for _, route := range Patterns(Features(new(Node))) {
			method, path, _ := strings.Cut(route, " ")
			if method == http.MethodGet {
				continue
			}
			for want, mode := range map[string]config.HTTPChanges{"read-only": config.ChangesOff, "another site": config.ChangesOn} {
				s.opts.Changes, s.loopback = mode, false
				r, w := sent("Authorization=Bearer token-of-alice-20-bytes"), httptest.NewRecorder()
				r.Method, r.URL.Path = method, regexp.MustCompile(`\{\w+\}`).ReplaceAllString(path, "1")
				if mode == config.ChangesOn {
					r.Header.Set("Origin", "https://page.example")
				}
				if s.http.Handler.ServeHTTP(w, r); w.Code != http.StatusForbidden || !strings.Contains(w.Body.String(), want) {
					t.Errorf("%s: status %d, want 403 with %q: %s", route, w.Code, want, w.Body)
				}
			}
		}
	})
}

// With access control, clients on the node's host may read all metadata. A proxy there must not
// pass that on.
func TestLoopbackIsNotForProxies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		status := func(h http.Handler, details ...string) int {
			r, w := sent(details...), httptest.NewRecorder()
			r.Method, r.URL.Path = http.MethodGet, "/v1/cluster"
			h.ServeHTTP(w, r)
			return w.Code
		}
		node := visitors{s, http.HandlerFunc(s.serveRoutes)}
		if _, err := node.Visitor(sent()); !errors.Is(err, console.ErrLoginNeeded) {
			t.Errorf("an anonymous visitor on this host: %v", err)
		}
		s.opts.ReadsAnonymously = func(netip.Addr) bool { return true }
		for user, want := range map[string]int{"alice": 200, "eve": 403, "": 403} {
			v, err := node.Visitor(sent("user=" + user)) // a failed login leaves the visitor anonymous
			if err != nil || v.Name() != user || status(v) != want {
				t.Errorf("visitor %q: %v, want status %d", user, err, want)
			}
		}
		if got := status(s.http.Handler); got != 200 {
			t.Errorf("a client on this host: status %d", got)
		}
		s.opts.PublicURL = &url.URL{Scheme: "https", Host: "example.com"}
		if got := status(s.http.Handler); got != 401 {
			t.Errorf("a client on this host, with a public URL: status %d", got)
		}
	})
}

// The console has its own slots, so clients of /v1 and visitors do not starve each other.
func TestConsoleHasOwnSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openServer(t)
		for range cap(s.slotsOf(Reads)) {
			s.slotsOf(Reads) <- struct{}{}
		}
		v, err := visitors{s, http.HandlerFunc(s.serveRoutes)}.Visitor(sent())
		if err != nil {
			t.Fatal(err)
		}
		for want, h := range map[int]http.Handler{200: v, 503: s.http.Handler} {
			w := httptest.NewRecorder()
			if h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/v1/cluster", nil)); w.Code != want {
				t.Errorf("status %d, want %d: %s", w.Code, want, w.Body)
			}
		}
	})
}

// A wrong password is refused only after a delay, in which it must not keep others from a slot.
func TestLoginsTakeNoSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		for _, route := range s.routes(s.node.Load().features) {
			for slots := s.slotsOf(route.Pool); len(slots) < cap(slots); {
				slots <- struct{}{}
			}
		}
		for i, route := range []string{
			"POST /v1/topics", "POST /v1/topics/orders/copy", "POST /v1/topics/orders/records", "GET /v1/topics/orders/records",
			"GET /v1/topics/orders/export", "GET /v1/subjects",
		} {
			r := sent("user=mallory")
			r.Method, r.URL.Path, _ = strings.Cut(route, " ")
			if s.http.Handler.ServeHTTP(httptest.NewRecorder(), r); s.logins.failed[byPassword].Load() != int64(i+1) {
				t.Fatalf("%s checks the password only with a slot", route)
			}
		}
	})
}
