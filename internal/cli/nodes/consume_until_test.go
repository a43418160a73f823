package nodes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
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

// lateRows has a record that is hours late, and one that is days late.
var lateRows = "at,text\n1990-01-02,first\n1990-01-01,earlier\n1999-01-01,wrong clock\n" +
	strings.Repeat("1990-01-03,next day\n", 1500) + "1990-01-02,late\n" +
	strings.Repeat("1990-01-04,"+strings.Repeat("x", 5000)+"\n", 1500) + "1990-01-02,very late\n"

func TestExportsHaveLateRecords(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const day = "consume t --until 1990-01-03 --columns text "
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -c retention.ms=-1 -c compression.type=uncompressed"},
			{Args: "produce t --format csv --timestamp-field at", Stdin: lateRows},
			{Args: day + "--from 1990-01-02", Want: "=text\nfirst\nlate\nvery late\n"},
			{Args: day + "--from 1990-01-02 -n 2", Want: "=text\nfirst\nlate\n"},
			{Args: day + "--from 1990-01-02 --read-to-end", Want: "=text\nfirst\nlate\nvery late\n"},
			{Args: day + "--from -2", Want: "=text\nlate\nvery late\n"},
			{Args: "consume t --from 1990-01-02 -n 2 --columns text", Want: "=text\nfirst\nwrong clock\n"},
			{Args: "consume t --from 1990-01-02 -n 2 --columns text --follow", Want: "=text\nfirst\nearlier\n"},
		})
	})
}

func TestExportFromKafkaStopsADayPast(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"),
			kfake.ListenFn(clitest.Sandbox(t).Listen))
		if err != nil {
			t.Fatal(err)
		}
		defer kafka.Close()
		const day = "consume t --until 1990-01-03 --columns text "
		harness.RunSteps(t, kafka.ListenAddrs()[0], []harness.Step{
			{Args: "produce t --format csv --timestamp-field at --allow-expired", Stdin: lateRows},
			{Args: day, Want: "=text\nfirst\nearlier\nlate\n"},
			{Args: day, Want: "t/0: stopped at offset 2503, a day past --until, but older records follow"},
			{Args: day + "--read-to-end", Want: "=text\nfirst\nearlier\nlate\nvery late\n"},
			{Args: day + "--from -2", Want: "=text\nearlier\nlate\n"},
			{Args: day + "--from -2 --read-to-end", Want: "=text\nlate\nvery late\n"},
		})
	})
}

// metered counts the bytes that a client receives.
type metered struct {
	net.Conn
	received *atomic.Int64
}

func (m metered) Read(p []byte) (int, error) {
	n, err := m.Conn.Read(p)
	m.received.Add(int64(n))
	return n, err
}

func TestExportDownloadsLittleMore(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t -p 2 -c retention.ms=-1"}})
		producer, err := harness.NewClient(t, kgo.SeedBrokers(addr), kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.ProducerBatchCompression(kgo.NoCompression()))
		if err != nil {
			t.Fatal(err)
		}
		defer producer.Close()
		for i := range 100 {
			at := time.Date(1990, 1, 1, i, 0, 0, 0, time.UTC)
			if i == 90 || i == 91 { // a backfill
				at = time.Date(1990, 1, 1, 2, 30, 0, 0, time.UTC)
			}
			r := &kgo.Record{Topic: "t", Partition: int32(i % 2), Timestamp: at, Value: make([]byte, 50_000)}
			if err := producer.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		var received atomic.Int64
		sandbox := clitest.Sandbox(t)
		dial := sandbox.Dial
		sandbox.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return metered{conn, &received}, nil
		}
		const hour = "consume t --from 1990-01-01T02:00Z --until 1990-01-01T03:00Z --format %p@%o, "
		harness.RunSteps(clitest.With(t, sandbox), addr, []harness.Step{{Args: hour, Want: "=0@1,1@45,0@45,"}})
		if n := received.Load(); n < 150_000 || n > 200_000 {
			t.Errorf("the export of 150 kB has downloaded %d bytes", n)
		}
	})
}

func TestConsumeOneRecord(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -p 2"},
			{Args: "produce t -p 1", Stdin: "a\nb\nc\nd\n"},
			{Args: "consume t/1@1", Want: "=b\n"},
			{Args: "consume t/1@1 -n 2", Want: "=b\nc\n"},
			{Args: "consume t/1@2 --until end", Want: "=c\nd\n"},
			{Args: "consume t/1@4", Code: 1, Want: "there is no record at t/1@4"},
			{Args: "consume t/0@0", Code: 1, Want: "there is no record at t/0@0"},
			{Args: "consume t@1", Code: 2, Want: "want TOPIC/PARTITION@OFFSET"},
			{Args: "consume t/1@1 t", Code: 2, Want: "must be the only argument"},
			{Args: "consume t/1@1 --from 0", Code: 2, Want: "excludes --from"},
			{Args: "get t/1@1", Code: 2, Want: "chronik consume t/1@1"},
		})
	})
}

func TestExportOfSearchHasAllMatches(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		var rows, want strings.Builder
		for i := range 10_050 { // more than a page
			fmt.Fprintf(&rows, `{"n":%d}`+"\n", i)
			fmt.Fprintln(&want, i)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t"},
			{Args: "produce t", Stdin: rows.String()},
			{Args: "search t n:* --columns n", Want: "=n\n" + want.String()},
			{Args: "search t n:* --columns n --limit 2", Want: "=n\n10048\n10049\n"},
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
