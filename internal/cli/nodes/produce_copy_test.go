package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// A copy by JSON has the partitions, timestamps, headers, keys and null values of the original.
func TestCopyTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		hourAgo := time.Now().Add(-time.Hour).UnixMilli()
		var lines strings.Builder
		for i := range 2000 {
			fmt.Fprintf(&lines, `{"key":"k%d","value":"v%d","partition":%d,"timestamp":%d,"headers":["a","%d","a",null]}`+"\n", i, i, i%3, hourAgo+int64(i), i)
		}
		input := lines.String()
		input += `{"key":"gone","value":null,"partition":1,"timestamp":0}` + "\n" + `{"key":"","value":"","partition":2,"timestamp":-1}` + "\n" +
			`{"key_base64":"/w==","value_base64":"/gA=","partition":0,"timestamp":1}` + "\n"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -p 3", Want: "created"},
			{Stdin: input, Args: "produce t --format json", Want: "="},
			{Args: "topic create copy -p 3", Want: "created"},
			{Args: "topic create narrow -p 2", Want: "created"},
		})
		perPartition := func(topic string) (all string) {
			for p := range 3 {
				code, out, errs := harness.Run(t, "consume", topic, "--from", "start", "--format", "json", "-p", fmt.Sprint(p))
				if code != exit.OK || errs != "" {
					t.Fatalf("exit code %d, %s", code, errs)
				}
				all += out
			}
			return strings.ReplaceAll(all, `"topic":"`+topic+`"`, `"topic":"t"`)
		}
		original := perPartition("t")
		if n := strings.Count(original, "\n"); n != 2003 || !strings.Contains(original, fmt.Sprintf(`"partition":1,"offset":0,"timestamp":%d,"key":"k1"`, hourAgo+1)) {
			t.Fatalf("%d records:\n%.500s", n, original)
		}
		_, out, _ := harness.Run(t, "consume", "t", "--from", "start", "--format", "json")
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: out, Args: "produce copy --format json", Want: "="},
			{Stdin: `{"value":"a","partition":1}` + "\n" + `{"value":"b","partition":2}` + "\n", Args: "produce narrow --format json", Code: 1,
				Want: "standard input, line 2: partition 2: topic narrow has only 2 partitions: add some with `chronik topic alter narrow --partitions 3`"},
			{Args: "consume narrow --from start --format %p%s", Want: "=1a"},
			{Stdin: `{"value":"b","partition":2}`, Args: "produce narrow --format json --partition -1", Want: "="},
			{Stdin: `{"value":"b","partition":2}`, Args: "produce none --format json", Code: 1, Want: "topic none does not exist: run `chronik topic create none --partitions 3`"},
			{Stdin: `{"value":"b","partition":0}`, Args: "produce made --format json", Want: "="},
			{Stdin: "x\n", Args: "produce narrow -p 2", Code: 1, Want: "has only 2 partitions"},
		})
		if copied := perPartition("copy"); copied != original {
			t.Errorf("the copy differs: %d bytes, want %d", len(copied), len(original))
		}
	})
}

// Lines arrive in order if they need several batches or are larger than a batch.
func TestProduceLargeLines(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		var lines strings.Builder
		for i := range 3000 {
			size := 2000
			if i%1000 == 500 {
				size = 1100 << 10
			}
			fmt.Fprintf(&lines, "%d%s\n", i, strings.Repeat("x", size))
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create small -c max.message.bytes=5000", Want: "created"},
			{Args: "topic create t", Want: "created"},
			{Stdin: lines.String(), Args: "produce t -z lz4", Want: "="},
			{Args: "consume t --from start", Want: "=" + lines.String()},
			{Stdin: strings.Repeat(strings.Repeat("y", 1000)+"\n", 1000), Args: "produce small", Want: "="},
			{Stdin: strings.Repeat("y", 6000) + "\nnext\n", Args: "produce small", Code: 1, Want: "1 of 2 records were not acknowledged; first error: standard input, line 1: MESSAGE_TOO_LARGE"},
			{Args: "consume small --from -1", Want: "=next\n"},
		})
	})
}
