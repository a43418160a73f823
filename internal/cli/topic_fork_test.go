package cli

import (
	"fmt"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
)

// TestForkTopic forks a topic, writes to both, deletes the source and reads the forks.
func TestForkTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := startWithBucket(t, t.TempDir())
		runSteps(t, addr, []step{
			{args: "topic create orders -p 1 -c remote.storage.enable=true -c retention.ms=86400000"},
			{args: "topic create plain"},
			{stdin: "a\nb\n", args: "produce orders"},
		})
		time.Sleep(5 * time.Millisecond)
		at := time.Now().UnixMilli()
		time.Sleep(5 * time.Millisecond)
		runSteps(t, addr, []step{
			{stdin: "c\n", args: "produce orders"},
			{args: "topic describe orders", want: "not closed yet"},
			{args: "topic fork orders debug --at yesterday", code: 2, want: "want a time"},
			{args: "topic fork nope debug", code: 1, want: "UNKNOWN_TOPIC_OR_PARTITION: unknown topic nope\n`chronik topic list` shows all topics"},
			{args: "topic fork plain debug", code: 1, want: "set its key remote.storage.enable=true"},
			{args: "topic fork orders plain", code: 1, want: "TOPIC_ALREADY_EXISTS"},
			{args: "topic fork orders debug -c remote.storage.enable=false", code: 1, want: "remote.storage.enable"},
			{args: "topic create debug -c fork.at=5", code: 1, want: "fork.at needs fork.of"},
			{args: "topic create debug -p 3 -c fork.of=orders", code: 1, want: "topic orders has 1, not 3"},
			{args: fmt.Sprint("topic fork orders debug --dry-run --at ", at), want: "0          0      2    2\n"},
			{args: "topic describe debug", code: 1, want: "UNKNOWN_TOPIC"},
			{args: fmt.Sprint("topic fork orders debug --at ", at), want: "0          0      2    2\n"},
			{args: "topic describe debug", want: "forked from orders"},
			{args: "topic describe debug", want: "  retention.ms=-1\n"},
			{stdin: "new\n", args: "produce debug"},
			{stdin: "d\n", args: "produce orders"},
			{args: "topic fork debug again --json", want: `"end_offset": 3`},
			{args: "topic delete orders"},
			{args: "topic delete debug"},
			{args: "consume again --from start -n 3", want: "=a\nb\nnew\n"},
		})
	})
}
