package nodes

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/record"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/txntest"
)

func TestTxnCommands(t *testing.T) {
	for _, kind := range txntest.Kinds {
		t.Run(string(kind), func(t *testing.T) { txnCommands(t, kind) })
	}
}

func txnCommands(t *testing.T, kind txntest.Kind) {
	clitest.Bubble(t, func(t testing.TB) {
		p := harness.StartNode(t, "--data", t.TempDir(), "--set", "transaction.partition.verification.enable=false")
		line, err := p.Stdout.ReadString('\n')
		if err != nil {
			t.Fatalf("%v\n%s", err, &p.Stderr)
		}
		addr := harness.FirstLine.FindStringSubmatch(line)[1]
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "txn list", Want: "=TRANSACTIONAL ID  STATE  PRODUCER ID  COORDINATOR\n"},
			{Args: "txn list --state open", Code: 2, Want: "want empty, ongoing"},
			{Args: "txn abort nobody", Code: 1, Want: "not found"},
			{Args: "topic create t", Want: "created"},
		})

		client, err := harness.NewClient(t, kind.Producer("payments-1", kgo.SeedBrokers(addr), kgo.DefaultProduceTopic("t"))...)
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
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "txn list --state ongoing", Want: "payments-1        Ongoing"},
			{Args: "explain t/0 --http " + harness.FirstLine.FindStringSubmatch(line)[2], Want: "read_committed consumers wait at offset 0 for an open transaction of producer"},
			{Args: "explain --transaction payments-1 --http " + harness.FirstLine.FindStringSubmatch(line)[2], Want: "t/0: read_committed consumers wait at offset 0, 1 before the end"},
			{Args: "explain --transaction nobody --http " + harness.FirstLine.FindStringSubmatch(line)[2], Code: 1, Want: "there is no transactional ID nobody"},
			{Args: "txn describe payments-1", Want: "t/0  read_committed consumers wait at offset 0"},
			{Args: "txn find-hanging --older 0s", Want: "=PARTITION  START OFFSET  PRODUCER ID  EPOCH  LAST RECORD\n"},
			{Args: "txn abort payments-1 --dry-run", Want: "=would abort the transaction of payments-1\n"},
			{Args: "txn abort payments-1", Want: "aborted the transaction of payments-1"},
			{Args: "txn abort payments-1", Code: 1, Want: "no open transaction"},
			{Args: "txn describe payments-1", Want: "took over this ID"},
			{Args: "txn describe payments-1 --json", Want: `"replaced_at"`},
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
		raw, err := harness.NewClient(t, kgo.SeedBrokers(addr), kgo.MaxVersions(kversion.V3_8_0()))
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		resp, err := req.RequestWith(t.Context(), raw)
		if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
			t.Fatalf("%v, %+v", err, resp)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "txn find-hanging", Want: "t/0        2             77           0"},
			{Args: "txn abort t/0 --start-offset 1", Code: 1, Want: "no transaction starts at offset 1"},
			{Args: "txn abort t/0@1", Code: 1, Want: "no transaction starts at offset 1"},
			{Args: "txn abort t/0@2 --dry-run --json", Want: `"producer_id": 77`},
			{Args: "txn abort t/0 --start-offset 2", Want: "aborted the transaction of producer 77 in t/0"},
			{Args: "txn find-hanging", Want: "=PARTITION  START OFFSET  PRODUCER ID  EPOCH  LAST RECORD\n"},
		})
	})
}
