package txn

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// End is an EndTxn request.
type End struct {
	ID       string
	Producer kafka.Producer
	Commit   bool
	Version  Version
	deadline time.Time
}

// End commits or aborts a transaction. It answers with the producer that the client has to use
// next, once the outcome is committed. The markers are written after that.
func (m *Machine) End(tx *coordinator.Tx, r *End, p *coordinator.Promise[kafka.Producer]) {
	t := m.byID[r.ID]
	if t == nil {
		coordinator.Refuse(tx, p, unknownID(r.ID))
		return
	}
	if t.preparing() && (r.Version >= V2 || r.Producer == t.producer && r.Commit == (t.status == PrepareCommit)) {
		deferUntilComplete(m, tx, t, &r.deadline, p, func(tx *coordinator.Tx) { m.End(tx, r, p) })
		return
	}
	repeated, err := t.checkEnd(r)
	if err != nil {
		coordinator.Refuse(tx, p, err)
		return
	}
	if repeated {
		coordinator.Answer(tx, p, t.producer)
		return
	}
	next, err := m.decide(tx, t, r.Commit, r.Version)
	if err != nil {
		coordinator.Refuse(tx, p, err)
		return
	}
	coordinator.Answer(tx, p, next)
}

// checkEnd reports whether the request repeats the request that ended the last transaction, or
// returns why the request is invalid.
func (t *transaction) checkEnd(r *End) (repeated bool, err error) {
	if r.Version >= V2 {
		// Each transaction has its own epoch.
		repeated = r.Producer.ID == t.producer.ID && r.Producer.Epoch == t.producer.Epoch-1 ||
			r.Producer.ID == t.previous && r.Producer.Epoch == epochLast && t.producer.Epoch == 0
		repeated = repeated && (t.status == CompleteCommit || t.status == CompleteAbort)
	}
	if !repeated {
		if err := t.checkProducer(r.Producer); err != nil {
			return false, err
		}
	}
	same := r.Commit == (t.status == CompleteCommit)
	switch t.status {
	case Ongoing:
		return false, nil
	case CompleteCommit, CompleteAbort:
		switch {
		case r.Version < V2 && same, repeated && same:
			return true, nil
		case r.Version >= V2 && !repeated && !r.Commit:
			return false, nil // an empty transaction
		}
	case Empty:
		if r.Version >= V2 && !r.Commit {
			return false, nil
		}
	}
	verb := "abort"
	if r.Commit {
		verb = "commit"
	}
	return false, kafka.ErrInvalidTxnState.With("cannot %s the transaction of %s in state %s", verb, t.id, t.status)
}

var errNoID = kafka.ErrInvalidRequest.With("the transactional ID is empty")

func unknownID(id string) error {
	if id == "" {
		return errNoID
	}
	return kafka.ErrInvalidProducerIDMapping.With("unknown transactional ID %s: it has expired or was not initialized", id)
}

// checkProducer returns an error unless p is the current producer of the transactional ID.
func (t *transaction) checkProducer(p kafka.Producer) error {
	switch {
	case p.ID != t.producer.ID:
		return kafka.ErrInvalidProducerIDMapping.With("transactional ID %s belongs to %v, not to %v", t.id, t.producer, p)
	case p.Epoch != t.producer.Epoch:
		return kafka.ErrProducerFenced.With("transactional ID %s belongs to %v, not to %v", t.id, t.producer, p)
	}
	return nil
}

// decide writes the outcome and schedules the markers. It returns the producer that the client has
// to use next.
func (m *Machine) decide(tx *coordinator.Tx, t *transaction, commit bool, version Version) (kafka.Producer, error) {
	next := t.producer
	if version >= V2 {
		if t.producer.Epoch >= epochLast {
			id, ok := m.nextID()
			if !ok {
				return next, errNoProducerID
			}
			t.next = id
		}
		t.lastEpoch = t.producer.Epoch
		t.producer.Epoch++
		next = t.producer
		if t.next != kafka.NoProducerID {
			next = kafka.Producer{ID: t.next}
		}
	}
	t.status, t.version = PrepareAbort, version
	if commit {
		t.status, t.decision = PrepareCommit, m.place(tx)
	}
	if t.started < 0 {
		t.started = tx.Millis()
	}
	tx.Cancel(timeoutKey(t.id))
	m.write(tx, t)
	if len(t.topics) == 0 {
		m.complete(tx, t)
	} else {
		m.sendMarkers(tx, t)
	}
	return next, nil
}

// abort aborts an open transaction on the coordinator's initiative and raises the epoch, which
// fences the client. If a new producer ID is needed and none is reserved, abort changes nothing and
// the caller must retry.
func (m *Machine) abort(tx *coordinator.Tx, t *transaction, reason string) {
	if _, err := m.decide(tx, t, false, V2); err != nil {
		m.logger.Warn("cannot abort transaction, will retry", "transactional.id", t.id, "reason", reason, "error", err)
		return
	}
	m.logger.Info("transaction aborted", "transactional.id", t.id, "producer", int64(t.producer.ID), "reason", reason)
}

// Marked removes partitions whose marker is written, or which were deleted. Removing the last
// partition completes the transaction.
func (m *Machine) Marked(tx *coordinator.Tx, markers *Markers, topics []Topic) {
	t := m.byID[markers.ID]
	if markers.abandoned() || t == nil || !t.preparing() || t.producer != markers.Producer {
		return // the markers belong to an earlier machine or transaction
	}
	t.remove(topics)
	if len(t.topics) == 0 {
		m.complete(tx, t)
	}
}

func (m *Machine) complete(tx *coordinator.Tx, t *transaction) {
	if t.status == PrepareCommit {
		t.status = CompleteCommit
	} else {
		t.status = CompleteAbort
	}
	t.previous = t.producer.ID
	if t.next != kafka.NoProducerID {
		t.producer, t.next = kafka.Producer{ID: t.next}, kafka.NoProducerID
	}
	m.write(tx, t)
	t.decision = record.Decision{}
	m.completed(tx, t)
	t.runDeferred(tx)
}

func timeoutKey(id string) coordinator.TimerKey { return coordinator.TimerKey{Kind: "timeout", A: id} }

// retryAbort is the delay after which a timed out transaction is aborted again if no producer ID
// was reserved.
const retryAbort = 100 * time.Millisecond

func (m *Machine) scheduleTimeout(tx *coordinator.Tx, t *transaction) {
	end := time.UnixMilli(t.started).Add(time.Duration(t.timeout) * time.Millisecond)
	tx.After(timeoutKey(t.id), max(0, end.Sub(tx.Now)), func(tx *coordinator.Tx) { m.timedOut(tx, t) })
}

func (m *Machine) timedOut(tx *coordinator.Tx, t *transaction) {
	if t.status != Ongoing || m.byID[t.id] != t {
		return
	}
	if m.abort(tx, t, "timeout"); t.status == Ongoing {
		tx.After(timeoutKey(t.id), retryAbort, func(tx *coordinator.Tx) { m.timedOut(tx, t) })
	}
}
