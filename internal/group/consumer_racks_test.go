package group

import (
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
)

// Replicas that move to another rack start a new group epoch only if a member has a rack.
func TestRacksCountOnlyForMembersWithOne(t *testing.T) {
	for join, want := range map[string]string{"hb member=a": "a epoch=1", "hb member=a rack=x": "a epoch=2"} {
		s, got := newScript(t), ""
		for _, line := range []string{"topics t:2 rack=x", join, "topics t:2 rack=y", "hb member=a epoch=1"} {
			cmd, args, err := datadriven.ParseLine(line)
			if err != nil {
				t.Fatal(err)
			}
			got = s.run(&datadriven.TestData{Cmd: cmd, CmdArgs: args})
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("after %q, the move gives\n%swant %s", join, got, want)
		}
	}
}
