package nodes

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/txntest"
)

func TestUntilAndExports(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		var input strings.Builder
		for day, partition := range []int{1, 0, 0, 0} { // partition 1 is idle after the first day, and 2 is empty
			fmt.Fprintf(&input, `{"partition":%d,"timestamp":%d,"key":"\u0000\u0007","value":{"n":%d}}`, partition, 631152000000+int64(day)*86400000, day)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -p 3 -c retention.ms=-1"},
			{Args: "produce t --format json", Stdin: input.String()},
			{Args: "consume t --until 2 -p 0,2 --columns n", Want: "=n\n1\n2\n"},
			{Args: "consume t --until 2 -p 1,2 --columns n", Want: "=n\n0\n"},
			{Args: "consume t --until 0 --columns n", Want: "=n\n"},
			{Args: "consume t --from -1 --until 2 -p 0 --columns n", Want: "=n\n2\n"},
			{Args: "consume t --until 1990-01-02 --columns n", Want: "=n\n0\n"},
			{Args: "consume t --from 1 --until @1990-01-04T00:00Z --columns key,n --key-decoder int16 --format jsonl", Want: `={"key":7,"n":2}` + "\n"},
			{Args: "consume t --until end -p 1 --format csv", Want: `t,1,0,1990-01-01T00:00:00.000Z,AAc=,binary,"{""n"":0}",json,`},
			{Args: "search t n:>1 --columns offset,n", Want: "offset,n\n1,2\n2,3\n"},
			{Args: "consume t --until 2100-01-01", Want: "is in the future"},
			{Args: "consume t --until end --columns m", Want: `no record has the field "m"`},
			{Args: "consume t --until 631152000000", Code: 2, Want: "@TIME for a time"},
			{Args: "consume t --from 2 --until 1", Code: 2, Want: "--until 1 is before --from 2"},
			{Args: "consume t --until 1 --group g", Code: 2, Want: "excludes --follow, --group"},
			{Args: "consume t --columns n --format value", Code: 2, Want: "needs --format csv or json"},
			{Args: "produce t -p 2 --format csv --timestamp-field at", Stdin: "at\n1990-01-05\n1990-01-01\n"},
			{Args: "consume t -p 2 --until 1990-01-03", Want: "={\"at\":\"1990-01-01\"}\n"},
		})
	})
}

func TestExportsHaveLateRecords(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		rows := "at,text\n1990-01-02,first\n1990-01-01,earlier\n1999-01-01,wrong clock\n" +
			strings.Repeat("1990-01-03,next day\n", 1500) + "1990-01-02,late\n" +
			strings.Repeat("1990-01-04,"+strings.Repeat("x", 5000)+"\n", 1500) + "1990-01-02,very late\n"
		const day = "consume t --until 1990-01-03 --columns text "
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -c retention.ms=-1 -c compression.type=uncompressed"},
			{Args: "produce t --format csv --timestamp-field at", Stdin: rows},
			{Args: day + "--from 1990-01-02", Want: "=text\nfirst\nlate\n"},
			{Args: day, Want: "t/0: stopped at offset 2503, a day past --until, but older records follow"},
			{Args: day + "--from 1990-01-02 --read-to-end", Want: "=text\nfirst\nlate\nvery late\n"},
			{Args: day + "--from -2", Want: "=text\nearlier\nlate\n"},
			{Args: day + "--from -2 --read-to-end", Want: "=text\nlate\nvery late\n"},
			{Args: "consume t --from 1990-01-02 -n 2 --columns text", Want: "=text\nfirst\nwrong clock\n"},
			{Args: "consume t --from 1990-01-02 -n 2 --columns text --follow", Want: "=text\nfirst\nearlier\n"},
		})
	})
}

func TestTimeRangesBefore1970(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const rows = "at,n\n1940-01-01,1\n1950-01-01,2\n1965-01-01,3\n1971-01-01,4\n"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -c retention.ms=-1"},
			{Args: "produce t --format csv --timestamp-field at", Stdin: rows},
			{Args: "consume t --columns n --until 1960-01-01", Want: "=n\n1\n2\n"},
			{Args: "consume t --columns n --from 1949-01-01 --until 1960-01-01", Want: "=n\n2\n"},
			{Args: "consume t --columns n --from 1949-01-01", Want: "=n\n2\n3\n4\n"},
			{Args: "consume t --columns n --from -1 --until 1960-01-01", Want: "=n\n2\n"},
			{Args: "consume t --from 1960-01-01 --until 1949-01-01", Code: 2, Want: "is before --from"},
			{Args: "search t --count --until 1960-01-01", Want: "=2\n"},
			{Args: "search t --count --since 1949-01-01 --until 1960-01-01", Want: "=1\n"},
			{Args: "search t --count --since 1949-01-01", Want: "=3\n"},
		})
	})
}

func TestUntilIgnoresTheTimeOfMarkers(t *testing.T) {
	for _, kind := range txntest.Kinds {
		t.Run(string(kind), func(t *testing.T) { untilIgnoresMarkers(t, kind) })
	}
}

func untilIgnoresMarkers(t *testing.T, kind txntest.Kind) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t -c retention.ms=-1"}})
		txn, err := harness.NewClient(t, kind.Producer("x", kgo.SeedBrokers(addr))...)
		if err != nil {
			t.Fatal(err)
		}
		defer txn.Close()
		for day := 1; day <= 3; day++ {
			r := &kgo.Record{Topic: "t", Value: fmt.Append(nil, day), Timestamp: time.Date(1990, 1, day, 0, 0, 0, 0, time.UTC)}
			err := errors.Join(txn.BeginTransaction(), txn.ProduceSync(t.Context(), r).FirstErr(), txn.EndTransaction(t.Context(), kgo.TryCommit))
			if err != nil {
				t.Fatal(err)
			}
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "consume t --until 1990-01-03", Want: "=1\n2\n"},
			{Args: "consume t --from -1 --until 1990-01-03", Want: "=2\n"},
			{Args: "consume t --from -1 --until 1990-01-09", Want: "=3\n"},
			{Args: "consume t --from -1 --until 1990-01-01", Want: "="},
		})
	})
}
