package log

import (
	"maps"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// refusedBatch is a valid client batch that was refused, for example for lack of replicas. The
// client sends it again.
type refusedBatch struct {
	epoch    kafka.ProducerEpoch
	sequence int32
	at       int64 // wall clock, milliseconds
}

// refusedKept is how long producers retry a batch: the default of delivery.timeout.ms.
const refusedKept = 2 * time.Minute

// refusedMax is the number of refused batches at which expired entries are removed.
const refusedMax = 1000

// NoteRefused records that a client's batch was refused with a retriable error, so that the
// producer's later batches cannot overtake it.
//
// A producer without state in this log may begin with any sequence number, because its state may
// have expired. Suppose that its first batch, 0 to 9, is refused for lack of replicas, and the
// second, 10 to 19, arrives just after the replicas are back. If the second batch were accepted,
// every retry of the first would be out of order. So checkFirst rejects it until the first one is
// in the log.
func (l *Log) NoteRefused(b record.Batch) {
	if !b.HasProducerID() || b.BaseSequence() < 0 {
		return
	}
	now := l.o.Clock.Now().UnixMilli()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.producers.byID[b.ProducerID()] != nil { // the producer's state already enforces the order
		return
	}
	if have, ok := l.mu.refused[b.ProducerID()]; ok && have.epoch == b.ProducerEpoch() && have.sequence < b.BaseSequence() {
		return
	}
	if l.mu.refused == nil {
		l.mu.refused = map[kafka.ProducerID]refusedBatch{}
	}
	if len(l.mu.refused) >= refusedMax {
		maps.DeleteFunc(l.mu.refused, func(_ kafka.ProducerID, r refusedBatch) bool { return r.old(now) })
	}
	l.mu.refused[b.ProducerID()] = refusedBatch{b.ProducerEpoch(), b.BaseSequence(), now}
}

func (r *refusedBatch) old(now int64) bool { return now-r.at > refusedKept.Milliseconds() }

// checkFirst rejects the first batch of a producer if an earlier batch was refused and its retry is
// still expected.
func (l *Log) checkFirst(b record.Batch) error {
	l.mu.Lock()
	r, ok := l.mu.refused[b.ProducerID()]
	l.mu.Unlock()
	if !ok || r.epoch != b.ProducerEpoch() || b.BaseSequence() <= r.sequence || r.old(l.o.Clock.Now().UnixMilli()) {
		return nil
	}
	return kafka.ErrOutOfOrderSequenceNumber.With("producer %d sent sequence number %d to %s, but must first resend %d, which was refused",
		b.ProducerID(), b.BaseSequence(), l.o.Name, r.sequence)
}
