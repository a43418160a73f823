package nodes

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestUpgradeWithout(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const offline = "node 3 has the only complete copy of 7 partitions"
		for _, tc := range []struct {
			level   int
			flags   string
			changes int32
			want    []string
		}{
			{12, "--without=3 --dry-run", 1, []string{offline, "the cluster can be raised to level 17"}},
			{12, "--without=3", 1, []string{offline, "the cluster is at level 17"}},
			{17, "--without=3 --dry-run", 0, []string{"the cluster is at level 17"}},
			{18, "--without=3", 0, []string{"the cluster is at level 18"}},
		} {
			var changes atomic.Int32
			s := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPatch {
					changes.Add(1)
				}
				const brokers = `[{"id": 1, "only_copies": 2}, {"id": 3, "only_copies": 7}]`
				_, _ = fmt.Fprintf(w, `{"node": 1, "level": %d, "brokers": %s}`, tc.level, brokers)
			}))
			args := strings.Fields("cluster upgrade --http " + s.Listener.Addr().String() + " " + tc.flags)
			code, stdout, stderr := harness.Run(t, args...)
			lines := strings.Split(strings.TrimSpace(stdout), "\n")
			if code != 0 || changes.Load() != tc.changes || len(lines) != len(tc.want) {
				t.Fatalf("%+v: exit code %d after %d changes:\n%s%s", tc, code, changes.Load(), stdout, stderr)
			}
			for i, want := range tc.want {
				if !strings.HasPrefix(lines[i], want) {
					t.Errorf("%+v prints %q", tc, lines[i])
				}
			}
		}
	})
}
