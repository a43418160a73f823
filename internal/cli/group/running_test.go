package group

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/clitest"
)

// 0.17.0 has the path of a skip, but only for other methods.
func TestSkipAtAnEarlierRelease(t *testing.T) {
	clitest.Bubble(t, skipAtAnEarlierRelease)
}

// A node of 0.18.0 refuses the field await_sessions, but can skip without it.
func TestSkipAtTheRelease18(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		old := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "await_sessions") {
				w.WriteHeader(http.StatusBadRequest)
				_, _ = w.Write([]byte(`{"error": "await_sessions: unknown field"}`))
				return
			}
			_, _ = w.Write([]byte(`{"group_skip": {"from": 7}}`))
		}))
		client := api.Client{Addr: old.Listener.Addr().String(), Dial: clitest.Sandbox(t).Dial}
		result, _, err := askForMove(t.Context(), []connect.Node{{Client: client}}, "/v1/consumer-groups/g",
			api.GroupSkip{AwaitSessions: true}, api.GroupSkip{})
		if err != nil || result.GroupSkip.From != 7 {
			t.Errorf("got %+v, %v", result, err)
		}
	})
}

func skipAtAnEarlierRelease(t testing.TB) {
	old := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusMethodNotAllowed)
		_, _ = w.Write([]byte(`{"error": "/v1/consumer-groups/g supports GET, DELETE, not PATCH"}`))
	}))
	nodes := []connect.Node{{Client: api.Client{Addr: old.Listener.Addr().String(), Dial: clitest.Sandbox(t).Dial}}}
	_, _, err := askForMove(t.Context(), nodes, "/v1/consumer-groups/g", api.GroupSkip{Skip: "t/0@0"})
	if err == nil || !strings.Contains(err.Error(), "a node runs an earlier release") {
		t.Errorf("got %v", err)
	}
}
