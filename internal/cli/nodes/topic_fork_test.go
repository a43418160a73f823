package nodes

import (
	"fmt"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// TestForkTopic forks a topic, writes to both, deletes the source and reads the forks.
func TestForkTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1 -c remote.storage.enable=true -c retention.ms=86400000"},
			{Args: "topic create plain"},
			{Stdin: "a\nb\n", Args: "produce orders"},
		})
		time.Sleep(5 * time.Millisecond)
		at := time.Now().UnixMilli()
		time.Sleep(5 * time.Millisecond)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "c\n", Args: "produce orders"},
			{Args: "topic describe orders", Want: "not closed yet"},
			{Args: "topic fork orders debug --at yesterday", Code: 2, Want: "want a time"},
			{Args: "topic fork nope debug", Code: 1, Want: "UNKNOWN_TOPIC_OR_PARTITION: unknown topic nope\n`chronik topic list` shows all topics"},
			{Args: "topic fork plain debug", Code: 1, Want: "set its key remote.storage.enable=true"},
			{Args: "topic fork orders plain", Code: 1, Want: "TOPIC_ALREADY_EXISTS"},
			{Args: "topic fork orders debug -c remote.storage.enable=false", Code: 1, Want: "remote.storage.enable"},
			{Args: "topic create debug -c fork.at=5", Code: 1, Want: "fork.at needs fork.of"},
			{Args: "topic create debug -p 3 -c fork.of=orders", Code: 1, Want: "topic orders has 1, not 3"},
			{Args: fmt.Sprint("topic fork orders debug --dry-run --at ", at), Want: "0          0      2    2\n"},
			{Args: "topic describe debug", Code: 1, Want: "UNKNOWN_TOPIC"},
			{Args: fmt.Sprint("topic fork orders debug --at ", at), Want: "0          0      2    2\n"},
			{Args: "topic describe debug", Want: "forked from orders"},
			{Args: "topic describe debug", Want: "  retention.ms=-1\n"},
			{Stdin: "new\n", Args: "produce debug"},
			{Stdin: "d\n", Args: "produce orders"},
			{Args: "topic fork debug again --json", Want: `"end_offset": 3`},
			{Args: "topic delete orders"},
			{Args: "topic delete debug"},
			{Args: "consume again --from start -n 3", Want: "=a\nb\nnew\n"},
		})
	})
}
