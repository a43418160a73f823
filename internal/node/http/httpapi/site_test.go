package httpapi

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
)

// Only a listener on loopback checks the site of a request. Scrapers of others use any name.
func TestForeignSites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := serve(t, three())
		s.opts.Names = []string{"Machine"}
		for _, tc := range []struct {
			host, origin, site string
			foreign            bool
		}{
			{host: "127.0.0.1:6092"}, {host: "[::1]"}, {host: "[::1]:6092"}, {host: "LocalHost.:6092"}, {host: "node.localhost"}, {host: ""},
			{host: "machine:6092"}, {host: "h"}, // the latter is advertised
			{host: "localhost:6092", origin: "http://localhost:6092"}, {host: "localhost", site: "none"}, {host: "localhost", site: "same-origin"},
			{host: "page.example:6092", foreign: true}, {host: "localhost.page.example", foreign: true}, {host: "127.0.0.1.page.example", foreign: true},
			{host: "localhost:6092", origin: "http://localhost:3000", foreign: true}, {host: "localhost", origin: "null", foreign: true},
			{host: "localhost", site: "cross-site", foreign: true}, {host: "localhost", site: "same-site", foreign: true},
		} {
			for _, s.loopback = range []bool{true, false} {
				r, w := httptest.NewRequest(http.MethodGet, "/v1/topics", nil), httptest.NewRecorder()
				r.Host = tc.host
				r.Header.Set("Origin", tc.origin)
				r.Header.Set("Sec-Fetch-Site", tc.site)
				want := http.StatusOK
				if tc.foreign && s.loopback {
					want = http.StatusForbidden
				}
				if s.http.Handler.ServeHTTP(w, r); w.Code != want {
					t.Errorf("%+v, on loopback %v: status %d, want %d", tc, s.loopback, w.Code, want)
				}
			}
		}
	})
}

func TestStacksHaveNoArguments(t *testing.T) {
	w := httptest.NewRecorder()
	getGoroutines(w, httptest.NewRequest(http.MethodGet, "/debug/pprof/goroutine?debug=2", nil))
	stacks := w.Body.String()
	if !strings.Contains(stacks, "httpapi.TestStacksHaveNoArguments(...)\n") || regexp.MustCompile(`[({ ]0x`).MatchString(stacks) {
		t.Error(stacks)
	}
}

// One invalid sample does not take the others with it.
func TestScrapeWithInvalidSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := serve(t, nil)
		s.collect = func(out samples) {
			for _, name := range []string{"twice", "twice", "other"} {
				out.gauge("chronik_things", "Things.", 1, "name", name)
			}
		}
		w := httptest.NewRecorder()
		if s.getMetrics(w, httptest.NewRequest(http.MethodGet, "/metrics", nil)); w.Code != 200 || !strings.Contains(w.Body.String(), `chronik_things{name="other"} 1`) {
			t.Errorf("status %d: %s", w.Code, w.Body)
		}
	})
}
