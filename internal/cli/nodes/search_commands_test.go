package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// --since leaves out older records, also those that follow a newer one.
func TestSearchSince(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		now := time.Now()
		var input strings.Builder
		for _, hours := range []time.Duration{5, 1, 3, 0} {
			fmt.Fprintf(&input, `{"value":"order %d","timestamp":%d}`+"\n", hours, now.Add(-hours*time.Hour).UnixMilli())
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{Stdin: input.String(), Args: "produce orders --format json"},
			{Args: "search orders order --format value", Want: "=order 0\norder 3\norder 1\norder 5\n"},
			{Args: "search orders order --since 2h --format value", Want: "=order 0\norder 1\n"},
			{Args: "search orders order --since 4h --until 30m --oldest --format value", Want: "=order 1\norder 3\n"},
			{Args: fmt.Sprint("search orders order --format value --since ", now.UnixMilli()), Want: "=order 0\n"},
			{Args: fmt.Sprint("search orders order --format value --since ", now.UnixMilli()+1), Want: "="},
			{Args: "trace order --since 2h --format value", Want: "=order 1\norder 0\n"},
		})
	})
}

// Queries in the habits of other languages get a hint, also if they find something.
func TestSearchMessages(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "a b\n", Args: "produce orders"},
			{Args: "search orders n!=5", Want: "there is no operator !=; write NOT n=5"},
			{Args: "search orders --format value -- -b", Want: "write NOT b"},
			{Args: "search orders " + strings.Repeat("x", 1<<20), Want: "the query is longer than 8192 bytes", Code: 2},
		})
	})
}

func TestDecoderFlagsOfSearch(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		steps := []harness.Step{{Stdin: `{"key_base64": "AQAAAAAAAAE=", "value": "ok"}`, Args: "produce orders --format json"}}
		for _, command := range []string{"search orders ok ", "trace ok "} {
			steps = append(steps, []harness.Step{
				{Args: command + "--key-decoder auto --value-decoder auto", Want: "  72057594037927937  ok\n"},
				{Args: command + "--format key-value --key-decoder hex --value-decoder int16", Want: "=0100000000000001\t28523\n"},
				{Args: command + "--format json --key-decoder int64 --value-decoder hex", Want: `"key_json":72057594037927937,"value_json":"6f6b"`},
				{Args: command + "--value-decoder int64", Want: "int64 needs 8 bytes, not 2"},
				{Args: command + "--key-decoder long", Code: 2, Want: "want one of auto registry text hex int16"},
				{Args: command + "--raw --value-decoder hex", Code: 2, Want: "--raw and --value-decoder exclude each other"},
			}...)
		}
		harness.RunSteps(t, addr, steps)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: `{"key_base64": "AAAAAAAAEmc=", "value": "paid"}`, Args: "produce orders --format json"},
			{Args: "trace key=4711", Want: "  4711  paid\n"},
			{Args: "trace key=4711", Want: "the type of binary keys is guessed"},
			{Args: "trace key=4711 --raw", Want: `\x12g  paid`},
			{Args: "trace key=4711 --format key-value", Want: "\x12g\tpaid"},
		})
	})
}
