package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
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
				addr, _, _ := harness.PlainNode(t)
				commandsCountRecords(t, kind, addr)
			})
		})
	}
}

func commandsCountRecords(t testing.TB, kind txntest.Kind, addr string) {
	harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t -p 1", Want: "created"}})
	ctx := testkit.Context(t, time.Minute)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	client, err := harness.NewClient(t, kind.Producer("x", kgo.SeedBrokers(addr), kgo.DefaultProduceTopic("t"), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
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
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "group describe done", Want: "lag 0\n"},
		{Args: "group lag done late", Want: "1           0    0\n"},
		{Args: "group lag done late", Want: "1           2    1h0m"},
		{Args: "consume t --from -1", Want: "=d\n"},
		{Args: "consume t --from -3", Want: "=b\nc\nd\n"},
		{Args: "consume t --from -9", Want: "=a\nb\nc\nd\n"},
		{Args: "consume t --from -9223372036854775808", Want: "=a\nb\nc\nd\n"},
		{Args: "consume t --from -2 --isolation uncommitted", Want: "=d\nx\n"},
		{Args: "consume t --from -2 --follow -n 2", Want: "=c\nd\n"},
		{Args: "consume t --from -2 --group new -n 2", Want: "=c\nd\n"},
		{Args: "consume t --from -1 --group late -n 1", Want: "=c\n"},
	})
	begin("y y")
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "group lag done", Want: "1           2    1h0m"},
		{Args: "consume t --from -2", Want: "=c\nd\n"},
		{Args: "consume t --from -2", Want: "an open transaction holds back the records of t/0 from offset 22 on"},
		{Args: "consume t --from start", Want: "an open transaction holds back"},
		{Args: "consume t --from -2 --isolation uncommitted", Want: "=y\ny\n"},
	})
}
