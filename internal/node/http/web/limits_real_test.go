//go:build integration

package web

import (
	"log/slog"
	"net/http"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/webtest"
)

// Profiles have longer deadlines than other requests. The runtime's tracer would stop fake time.
func TestLongProfile(t *testing.T) {
	s, err := New(Options{Addr: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	runLimited(t, s, webtest.Three(), testkit.Stretch(500*time.Millisecond))
	site{address: s.Addr().String()}.wantTrace(t, "1", http.StatusOK)
}
