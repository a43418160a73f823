package nodes

import (
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestTopicCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic list", Want: "=TOPIC  PARTITIONS  REPLICAS\n"},
			{Args: "cluster watch --type Bogus", Code: 2, Want: "unknown event type"},
			{Args: "topic create a-json -p 2 --json", Want: "\"partitions\": 2,\n    \"replicas\": 1\n"},
			{Args: "topic create a-json --json", Code: 1, Want: "[]\nchronik: create a-json: TOPIC_ALREADY_EXISTS"},
			{Args: "topic delete a-json", Want: "deleted a-json"},
			{Args: "topic create orders -p 3 -c retention.ms=777", Want: "=created orders: 3 partitions, 1 replica\n"},
			{Args: "topic create orders", Code: 1, Want: "TOPIC_ALREADY_EXISTS"},
			{Args: "topic create orders --if-missing", Want: "="},
			{Args: "topic create no/good", Code: 1, Want: `"no/good"`},
			{Args: "topic create orders -c retention.ms", Code: 2, Want: "want KEY=VALUE"},
			{Args: "topic create", Code: 2, Want: "requires at least 1 arg"},
			{Args: "topic list", Want: "orders  3           1\n"},
			{Args: "topic list --json", Want: `"partitions": 3`},
			{Args: "topic describe orders", Want: "  retention.ms=777\nPARTITION  LEADER  EPOCH  REPLICAS  ISR  START  END  RECORDS\n"},
			{Args: "topic describe orders --json", Want: `"retention.ms": "777"`},
			{Args: "topic describe nope", Code: 1, Want: "`chronik topic list` shows all topics"},
			{Args: "__complete topic describe or", Want: "=orders\n:4\n"},
			{Args: "__complete consume x", Want: "=:4\n"},
			{Args: "__complete produce o", Want: "=orders\n:4\n"},
			{Args: "__complete produce orders f", Want: "=:0\n"},
			{Args: "topic alter orders -p 5 -c segment.bytes=2097152 --delete-config retention.ms", Want: "=altered orders\n"},
			{Args: "topic describe orders", Want: "  segment.bytes=2097152\n"},
			{Args: "topic alter orders -p 2", Code: 1, Want: "INVALID_PARTITIONS"},
			{Args: "topic alter orders -c retention.ms=x", Code: 1, Want: `"x" is not a number`},
			{Args: "topic alter orders", Code: 2, Want: "nothing to change"},
			{Args: "topic delete orders nope", Code: 1, Want: "deleted orders"},
			{Args: "topic list", Want: "=TOPIC  PARTITIONS  REPLICAS\n"},
		})
	})
}

// Compaction has left no records at the first offsets, so retention finds nothing to delete there.
func TestPreviewSkipsCompactedOffsets(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create c -p 1 -c cleanup.policy=compact -c max.compaction.lag.ms=1000"},
			{Stdin: "1\n2\n3\n4\n", Args: "produce c --key k"},
		})
		time.Sleep(10 * time.Minute)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "consume c --from start", Want: "=4\n"},
			{Args: "topic alter c -c cleanup.policy=delete --dry-run", Want: "deletes no"},
		})
	})
}
