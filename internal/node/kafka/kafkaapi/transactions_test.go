package kafkaapi

import (
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/txn"
)

func TestAbortWaitsForAdditions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
		c.coordinate()
		c.create("orders", 1)
		c.findGroup("readers")
		const id = "writer"
		if _, err := c.Txns.Coordinator(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		init := &txn.Init{ID: id, Timeout: 60_000, Producer: kafka.Producer{ID: kafka.NoProducerID}}
		p, err := c.Txns.Init(t.Context(), init)
		if err != nil {
			t.Fatal(err)
		}
		pid, epoch := int64(p.ID), int16(p.Epoch)
		partition := &kmsg.AddPartitionsToTxnRequest{TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch,
			Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "orders", Partitions: []int32{0}}}}
		offsets := &kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch,
			Group: "readers"}
		abort := &kmsg.EndTxnRequest{TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch}
		wantAborted := func(when string) {
			t.Helper()
			synctest.Wait()
			d, err := c.Txns.Describe(id).Wait(t.Context())
			if err != nil || d.Status != txn.CompleteAbort {
				t.Fatalf("%s, the transaction is %v: %v", when, d.Status, err)
			}
		}
		for _, addition := range []kmsg.Request{partition, offsets} {
			added := c.dispatch(0, addition)
			aborted := c.dispatch(1, abort)
			added(t.Context())
			c.wantCode("abort", aborted(t.Context()).Message.(*kmsg.EndTxnResponse).ErrorCode, nil)
			wantAborted("after " + kmsg.NameForKey(addition.Key()))
		}

		c.dispatch(0, partition)(t.Context())
		c.dispatch(1, abort)
		wantAborted("before the reply to an abort that follows no addition")
	})
}
