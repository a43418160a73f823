package nodes

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestProduceDuplicates(t *testing.T) {
	rows := func(ids string) (text string) {
		for id := range strings.SplitSeq(ids, " ") {
			text += `{"key": "k", "value": "` + id + `", "headers": {"id": "` + id + `"}}` + "\n"
		}
		return text
	}
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, stop := harness.PlainNode(t)
		defer stop()
		const produce, header = "produce orders --format json", " -c chronik.dedup.header=id"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 2" + header},
			{Args: produce, Stdin: rows("a b c")},
			{Args: produce, Stdin: rows("b c d c e"), Want: "3 of 5 records were duplicates"},
			{Args: produce + " --acks 1 -z zstd", Stdin: rows("a e"), Want: "2 of 2 records were duplicates"},
			{Args: "consume orders --from start", Want: "=a\nb\nc\nd\ne\n"},
			{Args: "produce orders -H id=f", Stdin: "f\n", Code: exit.Failure,
				Want: "a record with the header id needs a key"},
			{Args: "topic describe orders", Want: "10000 offsets"},
			{Args: "topic describe orders --json", Want: `"dropped": 5`},
			{Args: "topic alter orders --partitions 3 --dry-run", Want: "may be stored twice"},
			{Args: "topic alter orders -c cleanup.policy=compact --yes", Code: exit.Failure,
				Want: "needs cleanup.policy=delete"},
			{Args: "topic create state -c cleanup.policy=compact" + header, Code: exit.Failure,
				Want: "needs cleanup.policy=delete"},
			{Args: "topic alter orders -c chronik.dedup.records=1000000"},
			{Args: "topic alter orders -c chronik.dedup.records=10000000", Code: exit.Failure, Want: "does not fit"},
		})
	})
}

func TestMisspelledDedupHeader(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, stop := harness.PlainNode(t)
		defer stop()
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -c chronik.dedup.header=ID"},
			{Args: "produce orders -H id=1", Stdin: "a\n"},
		})
		time.Sleep(15 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic describe orders", Want: "in 1 partition, no record in the window has the header"},
			{Args: "produce orders -H ID=1", Stdin: "a\n"},
		})
		for range 2 {
			code, out, _ := harness.Run(t, "topic", "describe", "orders")
			if code != 0 || strings.Contains(out, "no record") {
				t.Errorf("a record has the header, but describe prints %s", out)
			}
			time.Sleep(15 * time.Second)
		}
	})
}
