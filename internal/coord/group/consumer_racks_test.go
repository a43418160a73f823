package group

import (
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
)

// Replicas that move to another rack start a new group epoch only if a member has a rack.
func TestRacksCountOnlyForMembersWithOne(t *testing.T) {
	for join, want := range map[string]string{"hb member=a": "a epoch=1", "hb member=a rack=x": "a epoch=2"} {
		if got := runLines(t, newScript(t), "topics t:2 rack=x", join, "topics t:2 rack=y", "hb member=a epoch=1"); !strings.HasPrefix(got, want) {
			t.Errorf("after %q, the move gives\n%swant %s", join, got, want)
		}
	}
}

// A group rebalances once for all moves of its topics, not for each partition. New partitions do
// not wait for that.
func TestRacksCountAfterTheLastMove(t *testing.T) {
	s := newScript(t)
	runLines(t, s, "topics t:2 rack=x", "hb member=a rack=x")
	for _, step := range []struct{ topics, heartbeat, want string }{
		{"topics t:2 rack=y moving", "hb member=a epoch=1", "a epoch=1"},
		{"topics t:2 rack=z moving", "hb member=a epoch=1", "a epoch=1"},
		{"topics t:2 rack=z", "hb member=a epoch=1", "a epoch=2"},
		{"topics t:3 rack=x moving", "hb member=a epoch=2", "a epoch=3"},
	} {
		if got := runLines(t, s, step.topics, step.heartbeat); !strings.HasPrefix(got, step.want) {
			t.Fatalf("after %q, the heartbeat gives\n%swant %s", step.topics, got, step.want)
		}
	}
}

// runLines returns the output of the last command.
func runLines(t *testing.T, s *script, lines ...string) (out string) {
	t.Helper()
	for _, line := range lines {
		cmd, args, err := datadriven.ParseLine(line)
		if err != nil {
			t.Fatal(err)
		}
		out = s.run(&datadriven.TestData{Cmd: cmd, CmdArgs: args})
	}
	return out
}
