package nodes

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestGroupCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group list", Want: "=GROUP  TYPE  STATE  PROTOCOL  COORDINATOR\n"},
			{Args: "group lag", Want: "=GROUP  STATE  MEMBERS  PARTITIONS  LAG  BEHIND\n"},
			{Args: "group describe g", Code: 1, Want: "GROUP_ID_NOT_FOUND"},
			{Args: "topic create t", Want: "created"},
			{Stdin: "1\n2\n3\n4\n", Args: "produce t", Want: "="},
			{Args: "consume t -g g --from start -n 2", Want: "=1\n2\n"},
			{Args: "consume t -g g --from start -n 1", Want: "=3\n"},
			{Args: "consume t -g g -p 0", Code: 2, Want: "exclude each other"},
			{Args: "group list", Want: "g      classic  Empty"},
			{Args: "group list --type consumer", Want: "=GROUP  TYPE  STATE  PROTOCOL  COORDINATOR\n"},
			{Args: "group list --state empty", Want: "g      classic  Empty"},
			{Args: "__complete group describe g", Want: "=g\n:4\n"},
			{Args: "group list --json", Want: `"state": "Empty"`},
			{Args: "group describe g", Want: "t      0          3          4    1\n"},
			{Args: "group describe g --json", Want: `"total_lag": 1`},
			{Args: "group lag g", Want: "g      Empty  0        1           1    "},
			{Args: "group lag -p", Want: "g      t      0          3          4    1    "},
			{Args: "group lag g --json", Want: `"lag_seconds": `},
			{Args: "group lag none", Code: 1, Want: "unknown group none"},
			{Args: "group reset-offsets g --to start --dry-run", Want: "t      0          3     0\nchronik: nothing was changed\n"},
			{Args: "group describe g --json", Want: `"committed": 3`},
			{Args: "group reset-offsets g --to 1", Want: "t      0          3     1\n"},
			{Args: "group reset-offsets g --to end --topic t", Want: "t      0          1     4\n"},
			{Args: "group reset-offsets g --to -3 --topic t:0", Want: "t      0          4     1\n"},
			{Args: "group reset-offsets g --to @0", Want: "t      0          1     0\n"},
			{Args: "group reset-offsets g --to 99", Want: "t      0          0     4\n"},
			{Args: "group lag g", Want: "g      Empty  0        1           0    0\n"},
			{Args: "group reset-offsets g --to bad", Code: 2, Want: "want start, end"},
			{Args: "group reset-offsets g", Code: 2, Want: "--to is required"},
			{Args: "group reset-offsets g --to start --topic t:x", Code: 2, Want: "want TOPIC or TOPIC/PARTITION"},
			{Args: "group reset-offsets g --to start --topic t/7", Code: 2, Want: "topic t has no partition 7, only 0 to 0"},
			{Args: "group reset-offsets g --to start --topic nope/0", Code: 1, Want: "reset nope: UNKNOWN_TOPIC_OR_PARTITION"},
			{Args: "group reset-offsets none --to start", Code: 1, Want: "has no committed offsets"},
			{Args: "cluster config -c group.max.idle.ms=7 --dry-run", Want: "this deletes the offsets of every group"},
			{Args: "group delete g --dry-run", Want: "=would delete g\n"},
			{Args: "group delete none g --dry-run", Code: 1, Want: "would delete g\nchronik: delete group none: GROUP_ID_NOT_FOUND"},
			{Args: "group delete g", Want: "=deleted g\n"},
			{Args: "group delete g", Code: 1, Want: "GROUP_ID_NOT_FOUND"},
		})
	})
}
