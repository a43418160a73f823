package web

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"chronik/internal/node/observe/metrics"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/webtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notReady := errors.New("not ready: opening partitions")
		node, s := simulated(t, Options{Version: "1.2.3",
			Ready: func() error { return notReady }, InSync: func() error { return errors.New("catching up") }})
		s.collect = func(out metrics.Samples) {
			out.Gauge("chronik_things", "Things.", 7, "kind", "red")
			out.Counter("chronik_done_total", "Done.", 3)
			out.Histogram("chronik_seconds", "Time.", []float64{0.1, 1}, []int64{2, 0, 5}, 9)
		}
		testkit.Run(t, s.Run)
		get := func(path string) (int, string) {
			t.Helper()
			resp, err := node.client().Get(node.url(path))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = resp.Body.Close() }()
			body, err := io.ReadAll(resp.Body)
			if err != nil {
				t.Fatal(err)
			}
			return resp.StatusCode, string(body)
		}
		if code, body := get("/readyz"); code != 503 || !strings.Contains(body, "opening partitions") {
			t.Errorf("readyz: %d %q", code, body)
		}
		notReady = nil
		for query, want := range map[string]int{"replicas=in-sync": 503, "replicas=insync": 400, "replicas=": 400, "verbose": 200,
			"file=applied": 200, "file=aplied": 400, "file=applied&replicas=in-sync": 503} {
			if code, body := get("/readyz?" + query); code != want {
				t.Errorf("%s: %d %q", query, code, body)
			}
		}
		for path, want := range map[string]string{"/readyz": "ready", "/healthz": "healthy", "/": "/metrics", "/debug/pprof/": "goroutine"} {
			if code, body := get(path); code != 200 || !strings.Contains(body, want) {
				t.Errorf("%s: %d %q", path, code, body)
			}
		}
		code, body := get("/metrics")
		if code != 200 {
			t.Errorf("metrics: %d %s", code, body)
		}
		for _, want := range []string{
			`chronik_things{kind="red"} 7`, "chronik_done_total 3", `chronik_info{version="1.2.3"} 1`, "go_goroutines", "process_resident_memory_bytes",
			`chronik_seconds_bucket{le="0.1"} 2`, `chronik_seconds_bucket{le="1"} 2`, `chronik_seconds_bucket{le="+Inf"} 7`, "chronik_seconds_sum 9",
		} {
			if !strings.Contains(body, want+"\n") && !strings.Contains(body, want+" ") {
				t.Errorf("metrics lack %q:\n%s", want, body)
			}
		}
		if code, _ := get("/nothing"); code != 404 {
			t.Errorf("unknown path: %d", code)
		}
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
}

func TestPortInUse(t *testing.T) {
	machine := simnet.Loopback()
	first, err := New(Options{Addr: "127.0.0.1:0", Listen: machine.Listen, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = first.Shutdown(context.Background()) }()
	if _, err := New(Options{Addr: first.Addr().String(), Listen: machine.Listen, Logger: slog.New(slog.DiscardHandler)}); err == nil || !strings.Contains(err.Error(), first.Addr().String()) {
		t.Errorf("%v does not name the address", err)
	}
}

// Only a listener on loopback checks the site of a request. Scrapers of others use any name.
func TestForeignSites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := serve(t, webtest.Three())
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
	if !strings.Contains(stacks, "web.TestStacksHaveNoArguments(...)\n") || regexp.MustCompile(`[({ ]0x`).MatchString(stacks) {
		t.Error(stacks)
	}
}

// One invalid sample does not take the others with it.
func TestScrapeWithInvalidSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := serve(t, nil)
		s.collect = func(out metrics.Samples) {
			for _, name := range []string{"twice", "twice", "other"} {
				out.Gauge("chronik_things", "Things.", 1, "name", name)
			}
		}
		w := httptest.NewRecorder()
		if s.getMetrics(w, httptest.NewRequest(http.MethodGet, "/metrics", nil)); w.Code != 200 || !strings.Contains(w.Body.String(), `chronik_things{name="other"} 1`) {
			t.Errorf("status %d: %s", w.Code, w.Body)
		}
	})
}
