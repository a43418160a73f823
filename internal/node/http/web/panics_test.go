package web

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/testing/testkit"
)

func TestResponseAfterPanic(t *testing.T) { synctest.Test(t, responseAfterPanic) }

func responseAfterPanic(t *testing.T) {
	s := guardedServer(t)
	s.Attach(new(Node), Feature{Dialect: &Dialect{
		Serves:  func(path string) bool { return path == "/foreign" },
		Problem: func(status int, _ string) any { return map[string]int{"foreign": status} },
	}})
	s.handle = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		if r.URL.Path == "/stream" {
			_ = http.NewResponseController(w).Flush()
		}
		panic(testkit.Injected)
	})
	get := func(path string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w
	}
	want := func(path, text string) {
		t.Helper()
		if w := get(path); w.Code != http.StatusInternalServerError || !strings.Contains(w.Body.String(), text) || w.Header().Get("Content-Encoding") != "" {
			t.Errorf("%s: %d %v %s", path, w.Code, w.Header(), w.Body)
		}
	}
	want("/v1/topics", `"code": "UNKNOWN_SERVER_ERROR"`)
	want("/foreign", `"foreign": 500`)
	s.opts.Custom = &CustomAPI{Refuse: func(w http.ResponseWriter, status int, _ string) { http.Error(w, "custom", status) }}
	want("/subjects", "custom")

	defer func() {
		if p := recover(); p != http.ErrAbortHandler {
			t.Errorf("a response that has begun ends with %v, so that it looks complete", p)
		}
	}()
	get("/stream")
}
