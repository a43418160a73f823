package nodes

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/output"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestProduceAndConsumeCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		whole := filepath.Join(t.TempDir(), "whole")
		if err := os.WriteFile(whole, []byte("two\nlines\xff"), 0o600); err != nil {
			t.Fatal(err)
		}
		before := time.Now().UnixMilli()
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t", Want: "created"},
			{Args: "consume t --from start", Want: "="},
			{Stdin: "a:1\nb:2\nc:3\n", Args: "produce t -K :", Want: "="},
			{Stdin: "4\n", Args: "produce t -k d -H x=y -z zstd --acks 1", Want: "="},
			{Args: "produce t --whole " + whole, Want: "="},
			{Stdin: "no separator\n", Args: "produce t -K :", Code: 1, Want: `standard input, line 1: missing separator ":"`},
			{Args: "produce t " + whole + " nothere", Code: 1, Want: "open nothere: no such file or directory; the arguments after the topic are files"},
			{Args: "produce t --acks 3", Code: 2, Want: "want 0, 1 or all"},
			{Args: "produce t -z brotli", Code: 2, Want: "want none, gzip"},
			{Args: "produce t --format xml", Code: 2, Want: "want line, csv"},
			{Stdin: "x\n", Args: "produce no/good", Code: 1, Want: "1 of 1 records were not acknowledged"},
			{Args: "consume t --from start", Want: "=1\n2\n3\n4\ntwo\nlines\xff\n"},
			{Args: "consume t --from start -n 2 --format key-value", Want: "=a\t1\nb\t2\n"},
			{Args: "consume t --from 1 -n 1 --format %t/%p@%o,%k=%s,%S%%\\n", Want: "=t/0@1,b=2,1%\n"},
			{Args: "consume t --from 3 -n 1 --format %h", Want: "=x=y"},
			{Args: "consume t --from -2 -n 1", Want: "=4\n"},
			{Args: "consume t --from @0 -n 1", Want: "=1\n"},
			{Args: "consume t --from @2020-01-02T03:04:05Z -n 1", Want: "=1\n"},
			{Args: "consume t --from @4000000000000", Want: "="},
			{Args: "consume t --from sideways", Code: 2, Want: "want start, end"},
			{Args: "consume t --from @noon", Code: 2, Want: "a time such as"},
			{Args: "consume t --from start --format nothing", Code: 2, Want: "want value, key-value, json"},
			{Args: "consume t --from start --format %x", Code: 2, Want: `unknown field "%x"`},
			{Args: "consume t --from start -p 7", Code: 2, Want: "has no partition 7"},
			{Args: "consume nope --from start", Code: 1, Want: "UNKNOWN_TOPIC_OR_PARTITION"},
		})
		// A copy by JSON has the same keys, values, headers and timestamps.
		_, first, _ := harness.Run(t, "consume", "t", "--from", "start", "--format", "json")
		var one output.Record
		if err := json.Unmarshal([]byte(strings.SplitN(first, "\n", 2)[0]), &one); err != nil || *one.Key != "a" || one.Timestamp < before {
			t.Errorf("%v in %s", err, first)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create copy", Want: "created"},
			{Stdin: first, Args: "produce copy --format json", Want: "="},
			{Args: "consume copy --from start --format json", Want: "=" + strings.ReplaceAll(first, `"topic":"t"`, `"topic":"copy"`)},
			{Stdin: "{", Args: "produce copy --format json", Code: 1, Want: "standard input, line 1"},
			// A script whose variable is empty runs produce with --key "". Records keep their keys.
			{Args: "topic create keys", Want: "created"},
			{Stdin: "a:1\n", Args: "produce keys --key= -K :", Want: "="},
			{Stdin: `{"key":"b","value":"2"}`, Args: "produce keys --key= --format json", Want: "="},
			{Args: "consume keys --from start --format key-value", Want: "=a\t1\nb\t2\n"},
		})
	})
}
