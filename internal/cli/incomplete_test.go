package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/txntest"
)

// If brokers cannot answer a part of a question, the error names it, the rest is printed, and the
// exit code is 1.
func TestIncompleteAnswers(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		c, _ := harness.FakeCluster(t)
		addrs := strings.Join(c.ListenAddrs(), ",")
		ofPartition1 := func(key kmsg.Key, err *kerr.Error) kfake.Fault {
			return kfake.Fault{Keys: []kmsg.Key{key}, Topic: "t", Partitions: []int32{1}, Err: err, Count: -1}
		}
		harness.RunSteps(t, addrs, []harness.Step{{Args: "group reset-offsets g --topic t --to 4", Want: "t      1          -     4\n"}})

		fault := c.Fault(ofPartition1(kmsg.ListOffsets, kerr.LeaderNotAvailable))
		harness.RunSteps(t, addrs, []harness.Step{
			{Args: "topic describe t", Code: 1, Want: "chronik: not all offsets are known: t/1: LEADER_NOT_AVAILABLE"},
			{Args: "topic describe t --json", Code: 1, Want: `"end_offset": 10`},
			{Args: "topic describe t --json", Code: 1, Want: `"end_offset": -1`},
			{Args: "group lag g", Code: 1, Want: "g      Empty  0        2           ?    ?\n"},
			{Args: "group lag g -p", Code: 1, Want: "g      t      0          4          10   6    "},
			{Args: "group describe g", Code: 1, Want: "not all offsets are known: t/1"},
			{Args: "group reset-offsets g --to start --timeout 2s", Code: 1, Want: "offsets of t/1: LEADER_NOT_AVAILABLE"},
			{Args: "consume t --from start --timeout 2s", Code: 1, Want: "offsets of t/1: LEADER_NOT_AVAILABLE"},
		})
		fault.Remove()

		fault = c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Group: "g", Err: kerr.UnknownServerError, Count: -1})
		harness.RunSteps(t, addrs, []harness.Step{{Args: "group describe g", Code: 1, Want: "offsets of group g: UNKNOWN_SERVER_ERROR"}})
		fault.Remove()

		fault = c.Fault(ofPartition1(kmsg.DescribeProducers, kerr.UnknownServerError))
		harness.RunSteps(t, addrs, []harness.Step{{Args: "txn find-hanging", Code: 1, Want: "not checked: t/1: UNKNOWN_SERVER_ERROR"}})
		fault.Remove()
	})
}

// A change of offsets waits for leaders as long as --timeout allows, because it has nothing to show
// without them.
func TestResetWaitsForLeaders(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		c, _ := harness.FakeCluster(t)
		until := time.Now().Add(20 * time.Second) // a description waits for a third of the default of 30 s
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Topic: "t", Partitions: []int32{1}, Err: kerr.LeaderNotAvailable, Count: -1,
			When: func(kmsg.Request) bool { return time.Now().Before(until) }})
		harness.RunSteps(t, strings.Join(c.ListenAddrs(), ","), []harness.Step{{Args: "group reset-offsets g --topic t --to 4", Want: "t      1          -     4\n"}})
	})
}

// A transaction whose coordinator does not describe it is not reported as a hanging one, which
// could be aborted.
func TestFindHangingNeedsAllCoordinators(t *testing.T) {
	for _, kind := range txntest.Kinds {
		t.Run(string(kind), func(t *testing.T) { findHangingNeedsAllCoordinators(t, kind) })
	}
}

func findHangingNeedsAllCoordinators(t *testing.T, kind txntest.Kind) {
	clitest.Bubble(t, func(t testing.TB) {
		c, _ := harness.FakeCluster(t)
		addrs := strings.Join(c.ListenAddrs(), ",")
		client, err := harness.NewClient(t, kind.Producer("x", kgo.SeedBrokers(c.ListenAddrs()...), kgo.DefaultProduceTopic("t"))...)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		kind.Alternate(t, client, "t", "committed", "aborted")
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := client.ProduceSync(t.Context(), kgo.StringRecord("one")).FirstErr(); err != nil {
			t.Fatal(err)
		}
		const none = "=PARTITION  START OFFSET  PRODUCER ID  EPOCH  LAST RECORD\n"
		harness.RunSteps(t, addrs, []harness.Step{{Args: "txn find-hanging --older 0s", Want: none}})
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeTransactions}, TxnID: "x", Err: kerr.UnknownServerError, Count: -1})
		harness.RunSteps(t, addrs, []harness.Step{
			{Args: "txn find-hanging --older 0s", Code: 1, Want: "transactional ID x: UNKNOWN_SERVER_ERROR"},
			{Args: "txn find-hanging --older 0s", Code: 1, Want: "="},
			{Args: "txn describe x --json", Code: 1, Want: "=[]\n"},
		})
	})
}

// A group whose committed offset was deleted continues at the first record that is left, although
// it would start at the end without a commit.
func TestGroupSkipsNoRecords(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t", Want: "created"},
			{Stdin: "0\n1\n2\n3\n4\n5\n", Args: "produce t", Want: "="},
			{Args: "consume t -g g --from start -n 2", Want: "=0\n1\n"},
		})
		client, err := harness.NewClient(t, kgo.SeedBrokers(addr))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if _, err := kadm.NewClient(client).DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: 4}}}); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group lag g --json", Want: `"lag": 2`}, // what is left, not 4
			{Args: "consume t -g g -n 1", Want: "=4\n"},
			{Args: "consume t --from 1 -n 1", Want: "4\nchronik: there is no offset 1: t/0 begins at 4\n"},
			{Args: "consume t --from 7", Want: "chronik: there is no offset 7: t/0 ends at 6\n"},
			{Args: "consume t --from @1764576000", Code: 2, Want: "this is in January 1970; for seconds, write 2025-12-01T08:00:00Z"},
			{Args: "consume t --from @1h -n 1", Want: "=4\n"},
		})
	})
}
