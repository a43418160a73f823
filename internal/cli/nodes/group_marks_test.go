package nodes

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// The member commits in orders/0. The empty orders/1 gets its start offset with that commit, and
// the changelog gets one from the pause.
func TestDeleteMarkedOffsetsOfARunningGroup(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders --partitions 2"},
			{Stdin: "a\n", Args: "produce orders --partition 0"},
			{Stdin: "a\n", Args: "produce changelog"},
		})
		member := harness.Connect(t, addr, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("orders", "changelog"),
			kgo.DisableAutoCommit())
		defer member.Close()
		member.PollFetches(testkit.Context(t, time.Minute))
		if err := member.CommitRecords(t.Context(), &kgo.Record{Topic: "orders"}); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group pause g --uncommitted end"},
			{Args: "group delete-offsets g -t changelog --dry-run", Code: 1, Want: "pause, reset or transaction has ended"},
			{Args: "group delete-offsets g -t changelog", Code: 1, Want: "pause, reset or transaction has ended"},
			{Args: "group resume g"},
		})
		time.Sleep(20 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group delete-offsets g -t changelog --dry-run", Want: "changelog  0          1\nchronik: nothing"},
			{Args: "group delete-offsets g -t changelog", Want: "changelog  0          1"},
			{Args: "group delete-offsets g -t changelog", Code: 1, Want: "no committed offsets in topic changelog"},
			{Args: "group delete-offsets g -t orders --dry-run", Code: 1, Want: "orders  1          0"},
			{Args: "group delete-offsets g -t orders", Code: 1, Want: "committed in 1 other partition stay"},
			{Args: "group delete-offsets g -t orders", Code: 1, Want: "g: GROUP_SUBSCRIBED_TO_TOPIC"},
		})
	})
}
