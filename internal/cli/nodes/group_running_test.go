package nodes

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

func TestCommandsForARunningGroup(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -p 2"},
			{Args: "produce t --partition 0", Stdin: "0\n1\n2\n3\n4\n"},
			{Args: "produce t --partition 1", Stdin: "0\n"},
			{Args: "group reset-offsets g --topic t/0 --to 1"},
		})
		member := harness.Connect(t, addr, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.ClientID("ledger"),
			kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll())
		defer member.AllowRebalance()
		member.PollFetches(testkit.Context(t, time.Minute)) // and hangs
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group skip g t/0", Code: 2, Want: "want TOPIC/PARTITION@OFFSET"},
			{Args: "group skip g t/0@1 --uncommitted latest", Code: 2, Want: "want start or end"},
			{Args: "group skip g t/0@1 --timeout 2h", Code: 2, Want: "--timeout 2h0m0s: want at most"},
			{Args: "group reset-offsets g --to 0 --force", Code: 2, Want: "need --running"},
			{Args: "group reset-offsets g --to 0", Code: 1, Want: "--running moves"},
			{Args: "group reset-offsets g --to 0 --dry-run", Want: "t      0          1     0\n"},
			{Args: "group reset-offsets g --to 0 --dry-run --json", Want: `"refused": true`},
			{Args: "group skip g t/0@0 --uncommitted end --dry-run", Want: "continues at the committed offset, 1"},
			{Args: "group reset-offsets gg --topic t --to 0 --running", Code: 1, Want: "there is no group gg"},
			{Args: "group skip g t/0@1", Code: 1, Want: "add --uncommitted start"},
			{Args: "group skip g t/0@3 --dry-run", Code: 1, Want: "(offsets 1 to 2), so nothing was skipped\n"},
			{Args: "group skip g t/0@1 --uncommitted end --dry-run", Want: "would get one: t/1@1"},
			{Args: "group skip g t/0@1 --uncommitted end --timeout 1m", Code: 1, Want: "--force removes"},
		})
		member.AllowRebalance()
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group skip g t/0@3", Code: 1, Want: "--with-earlier skips them too"},
			{Args: "group skip g t/0@3 --with-earlier", Want: "chronik consume t --partition 0 --from 3 -n 1"},
			{Args: "group skip g t/0@3", Want: "already past t/0@3, at offset 4"},
			{Args: "group skip g t/0@1", Want: "reset-offsets g --topic t/0 --to 2 --running"},
			{Args: "consume t --partition 0 --from 3 -n 1", Want: "3\n"},
			{Args: "group reset-offsets g --topic t/0 --to @1h --running", Want: "t      0          4     0\n"},
		})
	})
}

func TestResetNamesUnreadRecords(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -p 1"}, {Args: "produce t", Stdin: "0\n1\n2\n"},
			{Args: "group reset-offsets g --topic t --to 1"},
		})
		time.Sleep(2 * time.Minute)
		const lost = "2 unread records in t/0 (offsets 1 to 2)"
		for _, c := range []struct {
			flags string
			code  int
			want  string
		}{
			{"--to end --dry-run", 0, "would give up " + lost},
			{"--to @1m --running --dry-run", 0, "would give up " + lost + "\nchronik: that needs --yes"},
			{"--to @1m --running", 1, lost + "; nothing was changed\n--yes gives them up"},
			{"--to @1m --running --yes", 0, "gives up " + lost},
			{"--to @2h --running", 0, "3     0"},
			{"--to 1", 0, "gives up 1 unread record in t/0 (offset 0)"},
		} {
			var output strings.Builder
			args := strings.Fields("group reset-offsets g -b " + addr + " " + c.flags)
			code := harness.Execute(t.Context(), args, nil, &output, &output)
			if code != c.code || !strings.Contains(output.String(), c.want) {
				t.Errorf("%s: exit code %d: %s", c.flags, code, &output)
			}
		}
	})
}

// An operator who interrupts a wrong reset must not believe that it is cancelled.
func TestInterruptedMoveSaysThatItContinues(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t -p 1"}, {Args: "produce t", Stdin: "0\n"}})
		member := harness.Connect(t, addr, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
			kgo.BlockRebalanceOnPoll())
		defer member.AllowRebalance()
		member.PollFetches(testkit.Context(t, time.Minute)) // and hangs

		ctx, interrupt := context.WithCancel(t.Context())
		defer time.AfterFunc(5*time.Second, interrupt).Stop()
		var output strings.Builder
		code := harness.Execute(ctx, []string{"group", "skip", "g", "t/0@0", "-b", addr}, nil, &output, &output)
		if code != 1 || !strings.Contains(output.String(), "does not cancel the move") {
			t.Errorf("exit code %d: %s", code, &output)
		}
	})
}
