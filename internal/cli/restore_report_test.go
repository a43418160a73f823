package cli

import (
	"testing"

	"chronik/internal/testing/clitest"
)

// A restore names the topics and groups that it cannot restore, and returns once the new cluster
// has saved what was published. So does a promotion.
func TestRestoreReport(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		node, addr := startWithBucket(t, bucket)
		runSteps(t, addr, []step{
			{args: "region publish 10ms", code: 2, want: "at least a second"},
			{args: "region publish 1s", want: "every 1s"},
			{args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{args: "topic create local -p 1"},
			{stdin: "a\nb\nc\n", args: "produce orders"},
			{stdin: "a\n", args: "produce local"},
			{args: "group reset-offsets readers --topic local --to start"},
		})
		_, next := startWithBucket(t, bucket)
		awaitOutput(t, "restore --dry-run -b "+next, "with 3 records")
		node.stop(t)
		runSteps(t, next, []step{
			{args: "restore --dry-run --json", want: `"empty_topics": [` + "\n    \"local\""},
			{args: "restore", want: `group "readers" loses its offsets in topics whose records are lost: local`},
			{args: "restore --json", want: `"saving": false`},
		})

		_, back := startWithBucket(t, bucket)
		runSteps(t, back, []step{{args: "region follow", want: "with 3 records"}})
		awaitOutput(t, "region status", "0 records of 2 partitions")
		runSteps(t, back, []step{
			{args: "region promote --dry-run", want: "2 topics with 3 records and the offsets of 0 groups can be taken over"},
			{args: "region promote", want: "all their records are lost: local\nno record of the other topics is known to be lost"},
			{args: "region promote --json", want: `"saving": false`},
		})
	})
}
