package txn

import (
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// Fencings are the last events that have fenced the producer of a transactional ID. A client gets
// PRODUCER_FENCED after either, and always blames a newer producer.
//
// The log has no field for them. A new coordinator infers them from the records that compaction has
// left, so it may know neither.
type Fencings struct {
	// Replaced is when a new producer took over the ID, in milliseconds since 1970; 0 if unknown.
	Replaced int64
	Timeout  *Timeout // nil if unknown; immutable
}

// Timeout is the abort of a transaction that has exceeded its transaction.timeout.ms.
type Timeout struct {
	At    int64 // milliseconds since 1970
	After int32 // the timeout, in milliseconds
	// AfterOffsets means that the client had sent AddOffsetsToTxn, after which librdkafka can hang.
	AfterOffsets bool
}

// TimedOut reports whether the last transaction has timed out, and no producer has used the ID
// since.
func (d *Description) TimedOut() bool {
	aborted := d.Status == PrepareAbort || d.Status == CompleteAbort
	return aborted && d.Fencings.Timeout != nil && d.Started < d.Fencings.Timeout.At
}

// timeoutAt describes the timeout of an open transaction.
func (t *transaction) timeoutAt(millis int64) *Timeout {
	_, offsets := t.find(kafka.OffsetsTopic)
	return &Timeout{At: millis, After: t.timeout, AfterOffsets: offsets && t.version < V2}
}

// inferFencings sets the fencings of a replayed record. before is the previous state; nil if there
// is none.
func (t *transaction) inferFencings(before *transaction) {
	if before == nil {
		return
	}
	t.fencings = before.fencings
	switch {
	case before.status == Ongoing && t.status == PrepareAbort && t.updated-t.started >= int64(t.timeout):
		t.fencings.Timeout = before.timeoutAt(t.updated)
	case t.status == Empty && t.producer != before.producer && t.lastEpoch == record.NoProducerEpoch:
		t.fencings.Replaced = t.updated
	}
}

// timeouts counts the transactions that have timed out on a node, and limits their warnings.
type timeouts struct {
	count    atomic.Int64
	warnings clock.LogLimit[struct{}]
}

// TimedOut returns the number of transactions that have timed out on this node since its start.
func (s *Service) TimedOut() int64 { return s.timeouts.count.Load() }

// timeOut aborts an open transaction whose timeout has passed.
func (m *Machine) timeOut(tx *coordinator.Tx, t *transaction) {
	if t.status != Ongoing || m.byID[t.id] != t {
		return
	}
	t.fencings.Timeout = t.timeoutAt(tx.Millis())
	m.timeouts.count.Add(1)
	if suppressed, ok := m.timeouts.warnings.Allow(struct{}{}, tx.Now); ok {
		m.logger.Warn("transaction timed out, which aborts it and fences its producer; "+
			"commit sooner, or raise transaction.timeout.ms",
			"transactional.id", t.id, "timeout", time.Duration(t.timeout)*time.Millisecond, "suppressed", suppressed)
	}
	m.abortOpen(tx, t, "timeout")
}
