package nodes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestQueueRetryOfChosenLetters(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		letter := func(offset int64, value string) *kgo.Record {
			return harness.LetterOf("workers", "jobs", offset, value)
		}
		harness.PostLetters(t, addr, letter(10, "a"), letter(11, "b"), letter(12, "c"), letter(11, "b"), letter(13, "d"))
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "queue retry workers --only 1", Code: 2, Want: "PARTITION@OFFSET"},
			{Args: "queue retry workers --only=", Code: 2, Want: "at least one letter"},
			{Args: "queue retry workers --only 0@1 --dry-run", Want: "would send 1 record"},
			{Args: "queue retry workers --only jobs/0@12 --dry-run", Want: "would send letter 0@2 of jobs/0@12\nwould send 1 r"},
			{Args: "queue retry workers --only jobs/0@12 --dry-run --json", Want: `"letter": "0@2"`},
			{Args: "queue retry workers --skip jobs/0@12,0@0 --dry-run --json", Want: `"skipped": 2`},
			{Args: "queue retry workers --only jobs/0@9", Code: 1, Want: "jobs/0@9: the record has no pending dead letter"},
			{Args: "queue retry workers --only 0@1,0@4", Want: "sent 2 records"},
			{Args: "queue retry workers --only 0@1", Code: 1, Want: "--only 0@1 matches no pending dead letter"},
			{Args: "queue retry workers --only 0@0", Want: "sent 1 record"},
			{Args: "queue retry workers", Want: "sent 1 record"},
			{Args: "queue dead workers --json", Want: "=[]\n"},
			{Args: "consume jobs --from start", Want: "=first\nb\nd\na\nc\n"},
			{Args: "explain jobs/0@0", Want: "accepted; its deliveries"},
			{Args: "explain jobs/0@99", Code: 1, Want: "has no offset 99 yet"},
		})

		var letters []*kgo.Record
		var later []string
		for i := range int64(4200) {
			letters = append(letters, letter(100+i, "x"))
			if i%2 == 1 {
				later = append(later, fmt.Sprint("0@", 5+i))
			}
		}
		harness.PostLetters(t, addr, letters...)
		chosen := strings.Join(later, ",")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "queue retry workers --only " + chosen + " --skip " + chosen, Code: 1, Want: "retry or skip the oldest letters first"},
		})
	})
}

// The letter of record 10 was written again after the dead-letter topic had got a second partition.
func TestChosenRetryKeepsARepeatedLetterPending(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := workersNode(t)
		grown := strings.Replace(harness.WorkersState, "partitions: 1, config", "partitions: 2, config", 1)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: grown, Args: "apply -"}})
		letter := func(partition int32, offset int64, value string) *kgo.Record {
			r := harness.LetterOf("workers", "jobs", offset, value)
			r.Partition = partition
			return r
		}
		client := harness.Connect(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err := client.ProduceSync(t.Context(), letter(0, 10, "a"), letter(1, 10, "a"), letter(1, 11, "b")).FirstErr(); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "queue retry workers --only 1@1", Want: "sent 1 record"},
			{Args: "queue retry workers", Want: "sent 1 record"},
			{Args: "queue dead workers --json", Want: "=[]\n"},
			{Args: "consume jobs --from start", Want: "=first\nb\na\n"},
		})
	})
}
