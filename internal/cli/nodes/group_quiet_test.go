package nodes

import (
	"encoding/json"
	"fmt"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// A partition without an offset is listed even while the group is stopped, but is no lag.
func TestLagShowsQuietPartitions(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t --partitions 2", Want: "created"},
			{Args: "group reset-offsets g --to start --topic t/0", Want: "t"},
			{Args: "group lag g -p", Want: "g      t      1          -          0    -"},
			{Stdin: "1\n2\n", Args: "produce t --partition 1", Want: "="},
			{Args: "group lag g", Want: "g      Empty  0        1           0"},
			{Args: "group lag g", Want: "group g: the group has no committed offset in t/1", Advice: true},
			{Args: "group lag g", Want: "reset-offsets GROUP --topic t/1 --to @TIME", Advice: true},
			{Args: "group copy-offsets g h", Want: "t"},
			{Args: "group lag", Want: "other groups with such partitions: h", Advice: true},
		})
		if code, _, stderr := harness.Run(t, "group", "lag"); code != 0 || stderr != "" {
			t.Errorf("cron would mail this: exit code %d, %q", code, stderr)
		}
		// A script that waits until each partition has no lag must not see them, nor the note.
		text := harness.Eventually(t, "quiet_partitions", "group", "lag", "g", "--json")
		var groups []struct {
			Partitions []struct{ Lag int64 }
			Quiet      []struct{ Partition, End int64 } `json:"quiet_partitions"`
		}
		if err := json.Unmarshal([]byte(text), &groups); err != nil {
			t.Fatal(err, text)
		}
		if got, want := fmt.Sprint(groups), "[{[{0}] [{1 2}]}]"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}
