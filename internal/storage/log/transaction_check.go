package log

import (
	"sync/atomic"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// TransactionCheck is a request to the transaction coordinator to confirm that a producer may begin
// a transaction in this partition (KIP-890).
//
// Suppose that a batch is delayed in the network, its transaction times out, and the abort marker
// is written at offset 500. If the batch were then appended at 501, it would open a transaction
// that no coordinator knows or ever ends. The last stable offset would stay at 501, and block all
// read_committed consumers. So the first batch of a transaction needs the coordinator's consent,
// and a marker that arrives during the check voids it.
type TransactionCheck struct {
	producer kafka.Producer
	v2       bool        // the producer gets a new epoch for each transaction
	done     atomic.Bool // the coordinator has agreed
}

// Agreed reports whether the coordinator has agreed.
func (c *TransactionCheck) Agreed() bool { return c.done.Load() }

// BeginTransactionCheck begins a check, or joins the check of another request of the producer. It
// returns nil if the producer has an open transaction here. Query the coordinator only after this
// call.
func (l *Log) BeginTransactionCheck(p kafka.Producer, v2 bool) *TransactionCheck {
	l.mu.Lock()
	defer l.mu.Unlock()
	if have := l.mu.producers.byID[p.ID]; have != nil && have.epoch == p.Epoch && have.txnFirst != kafka.NoOffset {
		return nil
	}
	if v := l.mu.checks[p.ID]; v != nil && v.producer == p {
		return v
	}
	v := &TransactionCheck{producer: p, v2: v2}
	if l.mu.checks == nil {
		l.mu.checks = map[kafka.ProducerID]*TransactionCheck{}
	}
	l.mu.checks[p.ID] = v
	return v
}

// EndTransactionCheck ends a check with the coordinator's answer. A marker that arrived meanwhile
// voids the answer.
func (l *Log) EndTransactionCheck(v *TransactionCheck, agreed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.mu.checks[v.producer.ID] != v:
	case agreed:
		v.done.Store(true)
	case !v.done.Load():
		delete(l.mu.checks, v.producer.ID)
	}
}

// checkBegins rejects a client batch that would begin a transaction without the coordinator's
// consent.
func (l *Log) checkBegins(p *producer, b record.Batch) error {
	l.mu.Lock()
	verify, v := l.mu.config.VerifyTransactions, l.mu.checks[b.ProducerID()]
	l.mu.Unlock()
	if !verify || !b.Transactional() || p.txnFirst != kafka.NoOffset && p.epoch == b.ProducerEpoch() {
		return nil
	}
	from := kafka.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}
	switch {
	case v == nil || !v.done.Load() || v.producer != from:
		return kafka.ErrInvalidTxnState.With("%s does not belong to the open transaction of %v", l.o.Name, from)
	case v.v2 && p.epoch == record.NoProducerEpoch && b.BaseSequence() != 0:
		return kafka.ErrOutOfOrderSequenceNumber.With("%v begins in %s with sequence number %d, want 0", from, l.o.Name, b.BaseSequence())
	}
	return nil
}

// endCheckLocked removes a producer's check once a batch in the log has made it obsolete: the
// transaction has begun, or a marker has arrived. With transaction version 2, the marker of the
// previous transaction already carries the producer epoch of the next one. That marker does not
// void the check.
func (l *Log) endCheckLocked(b record.Batch, m *marker) {
	v := l.mu.checks[b.ProducerID()]
	if v == nil || m != nil && v.v2 && b.ProducerEpoch() == v.producer.Epoch || m == nil && !b.Transactional() {
		return
	}
	delete(l.mu.checks, b.ProducerID())
}

// repeats reports whether a coordinator's marker is already in the log. A version 2 marker has a
// higher epoch than its transaction.
func (p *producer) repeats(b record.Batch, m *marker, origin record.Origin) bool {
	return m != nil && origin == record.FromTransactionCoordinator && b.ProducerEpoch() == p.epoch && p.txnFirst == kafka.NoOffset
}

// checkMarker rejects a version 2 marker that is older than the open transaction.
func (p *producer) checkMarker(l *Log, b record.Batch, origin record.Origin) error {
	if origin == record.FromTransactionCoordinator && b.ProducerEpoch() == p.epoch && p.txnFirst != kafka.NoOffset {
		return kafka.ErrInvalidProducerEpoch.With("marker with epoch %d for producer "+
			"%d in %s does not belong to the open transaction, which has the same epoch",
			p.epoch, b.ProducerID(), l.o.Name)
	}
	return nil
}
