package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

// Commands count records, not the offsets of markers and aborted records.
func TestCommandsCountRecords(t *testing.T) {
	for _, kind := range txntest.Kinds {
		t.Run("another broker, "+string(kind), func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				c, err := kfake.NewCluster(kfake.ListenFn(clitest.Sandbox(t).Listen), kfake.NumBrokers(1))
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				commandsCountRecords(t, kind, c.ListenAddrs()[0])
			})
		})
		t.Run("chronik, "+string(kind), func(t *testing.T) {
			clitest.Bubble(t, func(t testing.TB) {
				addr, _, _ := node(t)
				commandsCountRecords(t, kind, addr)
			})
		})
	}
}

func commandsCountRecords(t testing.TB, kind txntest.Kind, addr string) {
	runSteps(t, addr, []step{{args: "topic create t -p 1", want: "created"}})
	ctx := testkit.Context(t, time.Minute)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	client, err := newClient(t, kind.Producer("x", kgo.SeedBrokers(addr), kgo.DefaultProduceTopic("t"), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	must(err)
	defer client.Close()
	begin := func(values string) {
		must(client.BeginTransaction())
		for _, value := range strings.Fields(values) { // batches that are larger than a first read
			r := &kgo.Record{Key: make([]byte, 40<<10), Value: []byte(value), Timestamp: time.Now().Add(-time.Hour)}
			must(client.ProduceSync(ctx, r).FirstErr())
		}
	}
	for i, values := range []string{"a b", "x x x", "c", "x x x x x x x x", "d", "x"} { // d is at offset 18
		begin(values)
		must(client.EndTransaction(ctx, i%2 == 0))
	}
	for group, offset := range map[string]int64{"done": 19, "late": 2} {
		must(kadm.NewClient(client).CommitAllOffsets(ctx, group, kadm.Offsets{"t": {0: {Topic: "t", At: offset, LeaderEpoch: -1}}}))
	}
	testkit.Eventually(t, "the last marker is written", func() bool {
		stable, _ := kadm.NewClient(client).ListCommittedOffsets(ctx, "t")
		return stable["t"][0].Offset == 22
	})
	runSteps(t, addr, []step{
		{args: "group describe done", want: "lag 0\n"},
		{args: "group lag done late", want: "1           0    0\n"},
		{args: "group lag done late", want: "1           2    1h0m"},
		{args: "consume t --from -1", want: "=d\n"},
		{args: "consume t --from -3", want: "=b\nc\nd\n"},
		{args: "consume t --from -9", want: "=a\nb\nc\nd\n"},
		{args: "consume t --from -9223372036854775808", want: "=a\nb\nc\nd\n"},
		{args: "consume t --from -2 --isolation uncommitted", want: "=d\nx\n"},
		{args: "consume t --from -2 --follow -n 2", want: "=c\nd\n"},
		{args: "consume t --from -2 --group new -n 2", want: "=c\nd\n"},
		{args: "consume t --from -1 --group late -n 1", want: "=c\n"},
	})
	begin("y y")
	runSteps(t, addr, []step{
		{args: "group lag done", want: "1           2    1h0m"},
		{args: "consume t --from -2", want: "=c\nd\n"},
		{args: "consume t --from -2", want: "an open transaction holds back the records of t/0 from offset 22 on"},
		{args: "consume t --from start", want: "an open transaction holds back"},
		{args: "consume t --from -2 --isolation uncommitted", want: "=y\ny\n"},
	})
}
