//go:build integration

package jsonschema

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"chronik/internal/coord/schemas/schema"
)

func TestNothingIsFetched(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		fmt.Fprint(w, "{}")
	}))
	defer server.Close()
	if wantNotLoaded(t, server.URL); requests.Load() != 0 {
		t.Errorf("the server got %d requests", requests.Load())
	}
}

// Backtracking is limited by the real CPU time that it takes.
func TestBacktrackingLimit(t *testing.T) {
	err := parse(t, `{"not":{"pattern":"^(?=a)(a+)+$"}}`).Check([]byte(`"` + strings.Repeat("a", 80) + `b"`))
	if !errors.Is(err, schema.ErrLimit) {
		t.Errorf("got %v, want a limit", err)
	}
}
