package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// The last node of three knows neither which nodes run, nor whether a partition has a leader.
func TestCommandsAtALoneSurvivor(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const survivor = "127.0.0.1:9101"
		var nodes []*harness.Node
		for id := 1; id <= 3; id++ {
			nodes = append(nodes, harness.StartNode(t, "--data", t.TempDir(), "--kafka", fmt.Sprint("127.0.0.1:", 9100+id),
				"--set", fmt.Sprint("node.id=", id), "--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103"))
		}
		harness.AwaitOutput(t, "cluster status --check -b "+survivor, "3 of 3 brokers live")
		harness.AwaitOutput(t, "topic create t -b "+survivor, "")
		nodes[1].Stop(t)
		nodes[2].Stop(t)
		time.Sleep(10 * time.Second)
		for _, row := range []struct {
			args string
			code int
			want string
		}{
			{"cluster status", 0, "1 of 3 brokers live, no controller (stale view)"},
			{"cluster status --check", 1, "chronik recover"},
			{"cluster remove 3 --lost", 1, "chronik recover"},
			{"cluster unregister 3 --lose-data", 1, "chronik recover"},
			{"cluster elect --unclean t/0", 1, "chronik recover"},
			{"cluster elect --unclean --all --dry-run", 1, "chronik recover"},
			{"cluster elect --all", 1, "no controller"},
			{"cluster may-stop 1", 1, "stale"},
			{"explain t/0", 0, "chronik recover"},
		} {
			code, stdout, stderr := harness.Run(t, strings.Fields(row.args+" -b "+survivor)...)
			if code != row.code || !strings.Contains(stdout+stderr, row.want) {
				t.Errorf("%s: exit code %d, want %d and %q:\n%s%s", row.args, code, row.code, row.want, stdout, stderr)
			}
		}
	})
}
