package kafkaapi

import (
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// A producer's second batch does not overtake a first one that its quota has refused.
func TestProduceOverQuotaKeepsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		batch := func(sequence int32) []byte {
			return batchOf(func(b *record.Builder) { b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, 0, sequence }, "v")
		}
		req := produceOf(topic, -1, batch(0))
		req.Version = 12
		reply := c.Dispatch(t.Context(), &Request{Version: 12, Conn: c.conn, Body: req, OverQuota: kafka.ErrRequestTimedOut})
		resp := reply(t.Context()).Message.(*kmsg.ProduceResponse)
		c.wantCode("over the quota", resp.Topics[0].Partitions[0].ErrorCode, kafka.ErrRequestTimedOut)
		c.wantCode("the second batch", c.produceOne(topic, -1, batch(1)).ErrorCode, kafka.ErrOutOfOrderSequenceNumber)
		for sequence := range int32(2) {
			if p := c.produceOne(topic, -1, batch(sequence)); p.ErrorCode != 0 || p.BaseOffset != int64(sequence) {
				t.Errorf("batch %d again: %s at offset %d", sequence, codeName(p.ErrorCode), p.BaseOffset)
			}
		}
	})
}
