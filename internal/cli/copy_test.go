package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
)

// A copy by JSON has the partitions, timestamps, headers, keys and null values of the original.
func TestCopyTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		hourAgo := time.Now().Add(-time.Hour).UnixMilli()
		var lines strings.Builder
		for i := range 2000 {
			fmt.Fprintf(&lines, `{"key":"k%d","value":"v%d","partition":%d,"timestamp":%d,"headers":["a","%d","a",null]}`+"\n", i, i, i%3, hourAgo+int64(i), i)
		}
		input := lines.String()
		input += `{"key":"gone","value":null,"partition":1,"timestamp":0}` + "\n" + `{"key":"","value":"","partition":2,"timestamp":-1}` + "\n" +
			`{"key_base64":"/w==","value_base64":"/gA=","partition":0,"timestamp":1}` + "\n"
		runSteps(t, addr, []step{
			{args: "topic create t -p 3", want: "created"},
			{stdin: input, args: "produce t --format json", want: "="},
			{args: "topic create copy -p 3", want: "created"},
			{args: "topic create narrow -p 2", want: "created"},
		})
		perPartition := func(topic string) (all string) {
			for p := range 3 {
				code, out, errs := run(t, "consume", topic, "--from", "start", "--format", "json", "-p", fmt.Sprint(p))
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
		_, out, _ := run(t, "consume", "t", "--from", "start", "--format", "json")
		runSteps(t, addr, []step{
			{stdin: out, args: "produce copy --format json", want: "="},
			{stdin: `{"value":"a","partition":1}` + "\n" + `{"value":"b","partition":2}` + "\n", args: "produce narrow --format json", code: 1,
				want: "standard input, line 2: partition 2: topic narrow has only 2 partitions: add some with `chronik topic alter narrow --partitions 3`"},
			{args: "consume narrow --from start --format %p%s", want: "=1a"},
			{stdin: `{"value":"b","partition":2}`, args: "produce narrow --format json --partition -1", want: "="},
			{stdin: `{"value":"b","partition":2}`, args: "produce none --format json", code: 1, want: "topic none does not exist: run `chronik topic create none --partitions 3`"},
			{stdin: `{"value":"b","partition":0}`, args: "produce made --format json", want: "="},
			{stdin: "x\n", args: "produce narrow -p 2", code: 1, want: "has only 2 partitions"},
		})
		if copied := perPartition("copy"); copied != original {
			t.Errorf("the copy differs: %d bytes, want %d", len(copied), len(original))
		}
	})
}

// Lines arrive in order if they need several batches or are larger than a batch.
func TestProduceLargeLines(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		var lines strings.Builder
		for i := range 3000 {
			size := 2000
			if i%1000 == 500 {
				size = 1100 << 10
			}
			fmt.Fprintf(&lines, "%d%s\n", i, strings.Repeat("x", size))
		}
		runSteps(t, addr, []step{
			{args: "topic create small -c max.message.bytes=5000", want: "created"},
			{args: "topic create t", want: "created"},
			{stdin: lines.String(), args: "produce t -z lz4", want: "="},
			{args: "consume t --from start", want: "=" + lines.String()},
			{stdin: strings.Repeat(strings.Repeat("y", 1000)+"\n", 1000), args: "produce small", want: "="},
			{stdin: strings.Repeat("y", 6000) + "\nnext\n", args: "produce small", code: 1, want: "1 of 2 records were not acknowledged; first error: standard input, line 1: MESSAGE_TOO_LARGE"},
			{args: "consume small --from -1", want: "=next\n"},
		})
	})
}
