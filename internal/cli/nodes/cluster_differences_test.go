package nodes

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestStatusCheckNamesDifferences(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		// node serves a healthy cluster of one broker.
		node := func(status int, differences string) string {
			mux := http.NewServeMux()
			mux.HandleFunc("/v1/cluster", func(w http.ResponseWriter, _ *http.Request) {
				_, _ = fmt.Fprint(w, `{"node": 1, "controller": 1, "brokers": [{"id": 1, "state": "live"}]}`)
			})
			mux.HandleFunc("/v1/differences", func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(status)
				_, _ = fmt.Fprintf(w, `{"differences": [%s], "missing": ["node 4"]}`, differences)
			})
			return clitest.Serve(t, mux).Listener.Addr().String()
		}
		failing, equal := node(503, ""), node(200, "")
		differing := node(200, `{"key": "apply.file", "nodes": [[1, 3], [2]]}`)
		for _, row := range []struct{ flags, want string }{
			{equal, ""}, {differing + " --ignore-differences", ""},
			{
				failing + "," + differing,
				"apply.file differs between nodes 1, 3 and node 2; give all nodes the same values",
			},
			{failing, "cannot compare"},
		} {
			code, _, stderr := harness.Run(t, strings.Fields("cluster status --check --http "+row.flags)...)
			if (code == exit.OK) != (row.want == "") || !strings.Contains(stderr, row.want) {
				t.Errorf("%s: exit code %d, want %q: %s", row.flags, code, row.want, stderr)
			}
		}
	})
}

func TestNodesDifferInRightsAndFiles(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		for id := 1; id <= 3; id++ {
			file, odd := filepath.Join(t.TempDir(), "cluster.yaml"), id == 3 // the paths may differ
			if err := os.WriteFile(file, fmt.Appendf(nil, "topics: {t%t: {}}", odd), 0o600); err != nil {
				t.Fatal(err)
			}
			harness.StartNode(t, "--data", t.TempDir(), "--kafka", fmt.Sprint("127.0.0.1:", 9100+id), "--set", fmt.Sprint("node.id=", id),
				"--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103", "--set", "acl=true", "--set", "apply.file="+file,
				"--set", fmt.Sprint("super.users=User:ANONYMOUS;User:", odd), "--set", fmt.Sprint("allow.everyone.if.no.acl.found=", odd))
		}
		harness.AwaitOutput(t, "cluster status --check --ignore-differences -b 127.0.0.1:9101", "")
		time.Sleep(5 * time.Second) // the nodes read their files
		for _, key := range []string{"apply.file", "super.users", "allow.everyone.if.no.acl.found"} {
			harness.RunSteps(t, "127.0.0.1:9101", []harness.Step{{Args: "cluster status --check", Code: 1, Want: key + " differs between nodes 1, 2 and node 3"}})
		}
	})
}
