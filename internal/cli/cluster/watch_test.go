package cluster

import (
	"io"
	"net/http"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/clitest"
)

// With access control, nodes require a password for events as for other reads. A refusal ends the
// command at once.
func TestWatchLogsIn(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		var user, password string
		server := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			user, password, _ = r.BasicAuth()
			w.WriteHeader(http.StatusUnauthorized)
		}))
		t.Setenv(connect.EnvPassword, "secret")
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		c := connect.AddClusterFlags(cmd)
		if err := cmd.ParseFlags([]string{"--http", server.Listener.Addr().String(), "--user", "alice"}); err != nil {
			t.Fatal(err)
		}
		if err := (&watcher{flags: c, out: io.Discard, errs: io.Discard}).run(t.Context()); api.Status(err) == 0 || user != "alice" || password != "secret" {
			t.Errorf("%v, user %q, password %q", err, user, password)
		}
	})
}
