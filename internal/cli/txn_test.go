package cli

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/record"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/txntest"
)

func TestTxnCommands(t *testing.T) {
	for _, kind := range txntest.Kinds {
		t.Run(string(kind), func(t *testing.T) { txnCommands(t, kind) })
	}
}

func txnCommands(t *testing.T, kind txntest.Kind) {
	clitest.Bubble(t, func(t testing.TB) {
		p := startNode(t, "--data", t.TempDir(), "--set", "transaction.partition.verification.enable=false")
		line, err := p.stdout.ReadString('\n')
		if err != nil {
			t.Fatalf("%v\n%s", err, &p.stderr)
		}
		addr := firstLine.FindStringSubmatch(line)[1]
		runSteps(t, addr, []step{
			{args: "txn list", want: "=TRANSACTIONAL ID  STATE  PRODUCER ID  COORDINATOR\n"},
			{args: "txn list --state open", code: 2, want: "want empty, ongoing"},
			{args: "txn abort nobody", code: 1, want: "not found"},
			{args: "topic create t", want: "created"},
		})

		client, err := newClient(t, kind.Producer("payments-1", kgo.SeedBrokers(addr), kgo.DefaultProduceTopic("t"))...)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := client.ProduceSync(t.Context(), kgo.StringRecord("one")).FirstErr(); err != nil {
			t.Fatal(err)
		}
		runSteps(t, addr, []step{
			{args: "txn list --state ongoing", want: "payments-1        Ongoing"},
			{args: "explain t/0 --http " + firstLine.FindStringSubmatch(line)[2], want: "read_committed consumers wait at offset 0 for an open transaction of producer"},
			{args: "explain --transaction payments-1 --http " + firstLine.FindStringSubmatch(line)[2], want: "t/0: read_committed consumers wait at offset 0, 1 before the end"},
			{args: "explain --transaction nobody --http " + firstLine.FindStringSubmatch(line)[2], code: 1, want: "there is no transactional ID nobody"},
			{args: "txn describe payments-1", want: "t/0  read_committed consumers wait at offset 0"},
			{args: "txn find-hanging --older 0s", want: "=PARTITION  START OFFSET  PRODUCER ID  EPOCH  LAST RECORD\n"},
			{args: "txn abort payments-1", want: "aborted the transaction of payments-1"},
			{args: "txn abort payments-1", code: 1, want: "no open transaction"},
		})

		// A transaction that is unknown to its coordinator.
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = 77, 0, 0, true
		b.Add(time.Now().Add(-time.Hour).UnixMilli(), nil, []byte("lost"))
		req := kmsg.NewPtrProduceRequest()
		req.TransactionID, req.Acks, req.TimeoutMillis = kmsg.StringPtr("lost"), -1, 5000
		part := kmsg.NewProduceRequestTopicPartition()
		part.Records = b.Build()
		topic := kmsg.NewProduceRequestTopic()
		topic.Topic, topic.Partitions = "t", []kmsg.ProduceRequestTopicPartition{part}
		req.Topics = []kmsg.ProduceRequestTopic{topic}
		raw, err := newClient(t, kgo.SeedBrokers(addr), kgo.MaxVersions(kversion.V3_8_0()))
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		resp, err := req.RequestWith(t.Context(), raw)
		if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
			t.Fatalf("%v, %+v", err, resp)
		}
		runSteps(t, addr, []step{
			{args: "txn find-hanging", want: "t/0        2             77           0"},
			{args: "txn abort t/0 --start-offset 1", code: 1, want: "no transaction starts at offset 1"},
			{args: "txn abort t/0 --start-offset 2", want: "aborted the transaction of producer 77 in t/0"},
			{args: "txn find-hanging", want: "=PARTITION  START OFFSET  PRODUCER ID  EPOCH  LAST RECORD\n"},
		})
	})
}
