package nodes

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// rawProducer sends the requests of transactions one by one, so that it can also send delayed ones.
type rawProducer struct {
	t      *testing.T
	ctx    context.Context
	client *kgo.Client
	topic  [16]byte
	id     string
	pid    int64
	epoch  int16
}

func (p *rawProducer) init() {
	p.t.Helper()
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &p.id, 60_000
	for {
		resp, err := req.RequestWith(p.ctx, p.client)
		if err != nil {
			p.t.Fatal(err)
		}
		switch err := kerr.ErrorForCode(resp.ErrorCode); err {
		case nil:
			p.pid, p.epoch = resp.ProducerID, resp.ProducerEpoch
			return
		case kerr.ConcurrentTransactions, kerr.NotCoordinator, kerr.CoordinatorNotAvailable:
			time.Sleep(10 * time.Millisecond)
		default:
			p.t.Fatal(err)
		}
	}
}

// repeated repeats a request while the markers of the last transaction are being written, as
// clients do.
func repeated(request func() error) error {
	for {
		if err := request(); err != kerr.ConcurrentTransactions {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (p *rawProducer) send(sequence int32, value string, epoch int16) error {
	return repeated(func() error { return p.sendOnce(sequence, value, epoch) })
}

func (p *rawProducer) sendOnce(sequence int32, value string, epoch int16) error {
	p.t.Helper()
	req := kmsg.NewPtrProduceRequest()
	req.TransactionID, req.Acks, req.TimeoutMillis = &p.id, -1, 5000
	part := kmsg.NewProduceRequestTopicPartition()
	part.Records = batch(p.pid, epoch, sequence, value)
	topic := kmsg.NewProduceRequestTopic()
	topic.Topic, topic.TopicID, topic.Partitions = "t", p.topic, []kmsg.ProduceRequestTopicPartition{part}
	req.Topics = []kmsg.ProduceRequestTopic{topic}
	resp, err := req.RequestWith(p.ctx, p.client)
	if err != nil {
		p.t.Fatal(err)
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

func batch(pid int64, epoch int16, sequence int32, value string) []byte {
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = kafka.ProducerID(pid), kafka.ProducerEpoch(epoch), sequence, true
	b.Add(time.Now().UnixMilli(), nil, []byte(value))
	return b.Build()
}

func (p *rawProducer) end(commit bool, epoch int16) error {
	return repeated(func() error { return p.endOnce(commit, epoch) })
}

func (p *rawProducer) endOnce(commit bool, epoch int16) error {
	p.t.Helper()
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = p.id, p.pid, epoch, commit
	resp, err := req.RequestWith(p.ctx, p.client)
	if err != nil {
		p.t.Fatal(err)
	}
	if resp.ErrorCode == 0 && resp.Version >= 5 {
		p.pid, p.epoch = resp.ProducerID, resp.ProducerEpoch
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (p *rawProducer) add() error {
	p.t.Helper()
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = p.id, p.pid, p.epoch
	req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{0}}}
	resp, err := req.RequestWith(p.ctx, p.client)
	if err != nil {
		p.t.Fatal(err)
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

// TestDelayedTransactionRequests checks that requests that arrive after the end of their
// transaction neither begin a transaction, which would never end, nor end the next one.
func TestDelayedTransactionRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t)
		ctx := testkit.Context(t, time.Minute)
		admin := n.Client(t)
		defer admin.Close()
		created, err := kadm.NewClient(admin).CreateTopic(ctx, 1, 1, nil, "t")
		if err != nil {
			t.Fatal(err)
		}
		stable := func() int64 {
			ends, err := kadm.NewClient(admin).ListCommittedOffsets(ctx, "t")
			if err != nil {
				t.Fatal(err)
			}
			end, _ := ends.Lookup("t", 0)
			return end.Offset
		}

		nodetest.Step(t, "v1", func(t *testing.T) {
			versions := kversion.V3_8_0()
			versions.SetMaxKeyVersion(int16(kmsg.AddPartitionsToTxn), 3)
			client := n.Client(t, kgo.MaxVersions(versions))
			defer client.Close()
			p := &rawProducer{t: t, ctx: ctx, client: client, topic: created.ID, id: "v1"}
			p.init()
			if err := p.send(0, "not added", p.epoch); err != kerr.TransactionAbortable {
				t.Errorf("produce to a partition that was not added: %v", err)
			}
			if err := p.add(); err != nil {
				t.Fatal(err)
			}
			if err := p.send(0, "one", p.epoch); err != nil {
				t.Fatal(err)
			}
			if err := p.end(false, p.epoch); err != nil {
				t.Fatal(err)
			}
			testkit.Eventually(t, "the marker is written", func() bool { return stable() == 2 })
			if err := p.send(1, "late", p.epoch); err != kerr.TransactionAbortable {
				t.Errorf("delayed batch after the marker: %v", err)
			}
			if got := stable(); got != 2 {
				t.Errorf("the last stable offset is %d, want 2", got)
			}
		})
		nodetest.Step(t, "v2", func(t *testing.T) {
			client := n.Client(t)
			defer client.Close()
			p := &rawProducer{t: t, ctx: ctx, client: client, topic: created.ID, id: "v2"}
			p.init()
			first := p.epoch
			if err := p.send(0, "first", first); err != nil {
				t.Fatal(err)
			}
			if err := p.end(true, first); err != nil || p.epoch != first+1 {
				t.Fatalf("commit of the first transaction: %v, epoch %d after %d", err, p.epoch, first)
			}
			if err := p.send(0, "second", p.epoch); err != nil {
				t.Fatal(err)
			}
			second := p.epoch
			if err := p.end(false, first); err != kerr.ProducerFenced {
				t.Errorf("delayed EndTxn of the first transaction: %v", err)
			}
			if err := p.send(1, "late", first); err != kerr.InvalidProducerEpoch {
				t.Errorf("delayed batch of the first transaction: %v", err)
			}
			if err := p.end(true, second); err != nil {
				t.Fatal(err)
			}
			if err := p.end(true, second); err != nil {
				t.Errorf("repeated commit: %v", err)
			}
			testkit.Eventually(t, "the markers are written", func() bool { return stable() == 6 })
			if err := p.send(5, "in the middle", p.epoch); err == nil {
				t.Error("a transaction began with sequence number 5")
			}
		})
	})
}
