package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
)

// --since leaves out older records, also those that follow a newer one.
func TestSearchSince(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := startWithBucket(t, t.TempDir())
		now := time.Now()
		var input strings.Builder
		for _, hours := range []time.Duration{5, 1, 3, 0} {
			fmt.Fprintf(&input, `{"value":"order %d","timestamp":%d}`+"\n", hours, now.Add(-hours*time.Hour).UnixMilli())
		}
		runSteps(t, addr, []step{
			{args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{stdin: input.String(), args: "produce orders --format json"},
			{args: "search orders order --format value", want: "=order 0\norder 3\norder 1\norder 5\n"},
			{args: "search orders order --since 2h --format value", want: "=order 0\norder 1\n"},
			{args: "search orders order --since 4h --until 30m --oldest --format value", want: "=order 1\norder 3\n"},
			{args: fmt.Sprint("search orders order --format value --since ", now.UnixMilli()), want: "=order 0\n"},
			{args: fmt.Sprint("search orders order --format value --since ", now.UnixMilli()+1), want: "="},
			{args: "trace order --since 2h --format value", want: "=order 1\norder 0\n"},
		})
	})
}

// Queries in the habits of other languages get a hint, also if they find something.
func TestSearchMessages(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := startWithBucket(t, t.TempDir())
		runSteps(t, addr, []step{
			{stdin: "a b\n", args: "produce orders"},
			{args: "search orders n!=5", want: "there is no operator !=; write NOT n=5"},
			{args: "search orders --format value -- -b", want: "write NOT b"},
			{args: "search orders " + strings.Repeat("x", 1<<20), want: "the query is longer than 8192 bytes", code: 2},
		})
	})
}
