package nodes

import (
	"fmt"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestDeleteKeySaysWhenValuesAreGone(t *testing.T) {
	const dry = "delete-key orders a --dry-run"
	withOrders(t, []harness.Step{
		{Args: dry, Want: "is not compacted and has no retention time"},
		{Args: "topic alter orders -c retention.ms=9000d"},
		{Args: dry, Want: "until retention deletes them at an age of 9,000 d (retention.ms)"},
		{Args: "topic alter orders -c cleanup.policy=compact,delete"},
		{Args: dry, Want: "has no max.compaction.lag.ms, so the key's earlier values may stay until retention"},
		{Args: "topic alter orders -c cleanup.policy=compact"},
		{Args: dry, Want: "may stay indefinitely; set one with"},
		{Args: "topic alter orders -c max.compaction.lag.ms=2h"},
		{Args: "delete-key orders a", Want: "within 2 h (max.compaction.lag.ms)"},
		{Args: "delete-key orders a", Want: "the key itself stays in its tombstone for at least 1 d"},
		{Args: "delete-key orders a", Want: "last record stays until the next write"},
	})
}

func TestDeleteKeyNamesCopies(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		const dry = "delete-key jobs a --dry-run"
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: harness.WorkersState, Args: "apply -"},
			{Args: "backup on"},
			{Stdin: "a:1\nb:2\n", Args: "produce jobs -K :"},
			{Args: "topic delete jobs"},
			{Args: "topic create jobs -c remote.storage.enable=true -c chronik.table=iceberg -c chronik.table.interval.ms=1s"},
			{Stdin: "a:1\nb:2\n", Args: "produce jobs -K :"},
			{Args: "consume jobs --share -g workers -n 1"},
			{Stdin: "a:1\n", Args: "produce dlq.jobs -K :"},
			{Args: "topic fork jobs child"},
			{Args: "topic fork child grandchild"},
			{Args: dry, Want: "until share group workers has finished them"},
			{Args: dry, Want: "jobs has tiered storage"},
			{Args: dry, Want: "stay in the backup for another 1 d"},
			{Args: dry, Want: "a deleted topic of this name stays"},
			{Args: dry, Want: "stay in the Iceberg table of jobs"},
			{Args: dry, Want: "a fork or a restore: child, grandchild\nchronik: the dead-letter topic dlq.jobs has a record with this key"},
			{Args: "delete-key jobs b --dry-run", Want: "child, grandchild\nchronik: copies that applications"},
			{Args: "delete-key grandchild a --dry-run", Want: "a fork or a restore: child, jobs\n"},
		})
		time.Sleep(5 * time.Second) // for the table's first commit
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic alter jobs --delete-config chronik.table"},
			{Args: dry, Want: "stay in the Iceberg table of jobs"},
		})
	})
}

func TestDeleteKeyNamesOnlyTheTopicsDeadLetters(t *testing.T) {
	const header = " -H __dlq.errors."
	letterOf := func(topic string) harness.Step {
		return harness.Step{Stdin: "x\n", Args: "produce dlq.all -k gone" + header + "topic=" + topic + header + "partition=0" + header + "offset=0" + header + "group=g"}
	}
	const named = "the dead-letter topic dlq.all has a record"
	withOrders(t, []harness.Step{
		{Args: "topic create my-jobs.v1"},
		letterOf("my-jobs.v1"),
		{Args: "delete-key my-jobs.v1 gone", Code: 1, Want: named},
		letterOf("users"),
		{Args: "delete-key my-jobs.v1 gone", Code: 1, Want: named},
		{Stdin: "gone:1\n", Args: "produce orders -K :"},
		{Args: "delete-key orders gone --dry-run", Want: "stay indefinitely\nchronik: copies that applications"},
		{Args: "delete-key dlq.all gone"},
		{Args: "delete-key orders gone", Want: "stay indefinitely\nchronik: copies that applications"},
	})
}

func TestDeleteKeyNamesReplicasThatAreDown(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const addr = "127.0.0.1:9101"
		var last *harness.Node
		for id := 1; id <= 3; id++ {
			last = harness.StartNode(t, "--data", t.TempDir(), "--kafka", fmt.Sprint("127.0.0.1:", 9100+id),
				"--set", fmt.Sprint("node.id=", id), "--set", "cluster.voters=1@127.0.0.1:7101,2@127.0.0.1:7102,3@127.0.0.1:7103")
		}
		harness.AwaitOutput(t, "cluster status --check -b "+addr, "3 of 3 brokers live")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create users -r 3 -c retention.ms=-1"},
			{Stdin: "a:1\n", Args: "produce users -K :"},
			{Args: "delete-key users a --dry-run", Want: "stay indefinitely\nchronik: copies that applications"},
		})
		last.Stop(t)
		time.Sleep(10 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{{Args: "delete-key users a", Want: "node 3 has a replica of users that is down"}})
	})
}
