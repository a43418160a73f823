package nodes

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// Another group's batch is lost within a transaction. Only version 2 proves that no marker was.
func TestLossWithinATransaction(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		r := newLossRig(t, 1, kafka.OffsetsTopic)
		p := r.producer("writer")
		r.transact(p, "a", "billing", 10)
		r.end(p, kgo.TryCommit)
		r.transact(p, "b", "billing", 20)
		r.commit("audit", 9, "between")
		r.end(p, kgo.TryCommit)
		want := map[string]int64{"billing": 10, "audit": -1}
		if _, epoch, _ := p.ProducerID(t.Context()); epoch > 0 {
			want["billing"] = 20
		}
		r.stop()
		r.flip(0, holding("between"))
		r.acceptThroughCrashes(func() { r.wantOffsets(want) })
	})
}

// transact writes a record and, unless group is empty, an offset in a new transaction.
func (r *lossRig) transact(p *kgo.Client, value, group string, offset int64) {
	r.t.Helper()
	ctx := testkit.Context(r.t, time.Minute)
	if err := errors.Join(p.BeginTransaction(), p.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr()); err != nil {
		r.t.Fatal(err)
	}
	if group == "" {
		return
	}
	id, epoch, _ := p.ProducerID(ctx)
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch = p.OptValue(kgo.TransactionalID).(string), group, id, epoch
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{
		Topic: "orders", TopicID: r.Nodes[0].Image().Topic("orders").ID,
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
	}}
	nodetest.AddOffsets(r.t, p, req)
	if resp, err := req.RequestWith(ctx, p); err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		r.t.Fatal(resp, err)
	}
}

func (r *lossRig) end(p *kgo.Client, how kgo.TransactionEndTry) {
	r.t.Helper()
	if err := p.EndTransaction(testkit.Context(r.t, time.Minute), how); err != nil {
		r.t.Fatal(err)
	}
	time.Sleep(time.Second) // for the markers
}

// An aborted offset is neither committed by the producer's next marker, nor unstable for ever.
func TestLostMarkers(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		r := newLossRig(t, 1, kafka.OffsetsTopic)
		r.commit("billing", 1, "")
		r.commit("audit", 1, "")
		goesOn, ends := r.producer("goes-on"), r.producer("ends")
		r.transact(goesOn, "shows its version", "billing", 1)
		r.end(goesOn, kgo.TryCommit)
		r.transact(goesOn, "a", "billing", 50)
		r.end(goesOn, kgo.TryAbort)
		r.transact(goesOn, "b", "shipping", 2)
		r.end(goesOn, kgo.TryCommit)
		r.transact(ends, "c", "audit", 60)
		r.end(ends, kgo.TryAbort)
		r.stop()
		r.flip(0, func(b record.Batch) bool {
			m, _, ok, _ := new(record.Codecs).ReadEndTransaction(b)
			return b.Control() && ok && m.Type == record.ControlAbort
		})
		want := map[string]int64{"billing": 1, "shipping": 2, "audit": 1}
		r.acceptThroughCrashes(func() { r.wantOffsets(want) })
		r.transact(ends, "d", "late", 3)
		r.end(ends, kgo.TryCommit)
		r.compact()
		r.crash(1)
		want["late"] = 3
		r.wantOffsets(want)
	})
}

// The files of __transaction_state are lost, and then each suffix. The last transaction is open: it
// must end, and not be committed with the next one. The replaced producer stays out.
func TestLostTransactionState(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		r := newLossRig(t, 1, kafka.TransactionStateTopic)
		replaced, p := r.producer("writer"), r.producer("writer")
		id, epoch, err := replaced.ProducerID(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		r.transact(p, "committed", "", 0)
		r.end(p, kgo.TryCommit)
		r.transact(p, "open", "billing", 5)
		end := r.Nodes[0].Partition(t, r.topic).HighWatermark()
		r.stop()
		replaced.Close()
		p.Close()
		check := func() {
			add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: "writer", ProducerID: id, ProducerEpoch: epoch, Group: "g"}
			if resp, err := add.RequestWith(t.Context(), r.Client()); err != nil || resp.ErrorCode == 0 {
				t.Fatalf("the replaced producer: %+v, %v", resp, err)
			}
			next := r.producer("writer")
			defer next.Close()
			r.transact(next, "next", "", 0)
			r.end(next, kgo.TryCommit)
			reader := r.Client(kgo.ConsumeTopics("orders"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
			defer reader.Close()
			if got := nodetest.ConsumeSet(t, reader, 2); got["committed"] != 1 || got["next"] != 1 || len(got) != 2 {
				t.Fatalf("read %v", got)
			}
			r.wantOffsets(map[string]int64{"billing": -1})
		}
		intact := r.Disks[0]
		for from := range end {
			if r.Disks[0] = intact.Clone(); from == 0 {
				r.deleteSegments(0)
			} else {
				r.flip(0, func(b record.Batch) bool { return b.NextOffset() > from })
			}
			if from == end-2 {
				r.acceptThroughCrashes(check)
			} else {
				r.StartAll()
				r.accept()
				r.crash(1)
				if from == 0 { // no record names the transactional ID
					r.abortHanging()
				}
				check()
			}
			r.Stop(0)
		}
	})
}
