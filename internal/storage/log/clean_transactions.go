package log

import (
	"cmp"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// cleanedTransactions tracks the transactions during a pass over the log from its start. It
// determines which batches were aborted, and which markers have no records left, like Kafka's
// CleanedTransactionMetadata.
type cleanedTransactions struct {
	toCome    []AbortedTransaction // not reached yet, by first offset
	aborted   map[kafka.ProducerID]*abortedSeen
	committed map[kafka.ProducerID]struct{}
}

type abortedSeen struct {
	AbortedTransaction
	batches bool // at least one was visited
}

func newCleanedTransactions(aborted []AbortedTransaction) cleanedTransactions {
	t := cleanedTransactions{toCome: slices.Clone(aborted), aborted: map[kafka.ProducerID]*abortedSeen{}, committed: map[kafka.ProducerID]struct{}{}}
	slices.SortStableFunc(t.toCome, func(a, b AbortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	return t
}

// upTo adds the aborted transactions that begin at or below an offset.
func (t *cleanedTransactions) upTo(offset kafka.Offset) {
	for len(t.toCome) > 0 && t.toCome[0].FirstOffset <= offset {
		a := t.toCome[0]
		t.toCome = t.toCome[1:]
		if t.aborted[a.ProducerID] == nil {
			t.aborted[a.ProducerID] = &abortedSeen{AbortedTransaction: a}
		}
	}
}

// batch handles a batch of records, and reports whether it was aborted.
func (t *cleanedTransactions) batch(b record.Batch) (aborted bool) {
	t.upTo(b.LastOffset())
	if !b.Transactional() {
		return false
	}
	if a := t.aborted[b.ProducerID()]; a != nil {
		a.batches = true
		return true
	}
	t.committed[b.ProducerID()] = struct{}{}
	return false
}

// marker handles a control batch. done reports that no record of its transaction is left, so that
// the marker may expire. If records of an aborted transaction are left, kept is the entry for the
// transaction index.
func (t *cleanedTransactions) marker(b record.Batch, m *marker) (done bool, kept *AbortedTransaction) {
	t.upTo(b.LastOffset())
	if b.Count() == 0 {
		return true, nil
	}
	id := b.ProducerID()
	switch {
	case m == nil: // does not end a transaction
		return false, nil
	case m.Type == record.ControlAbort:
		a := t.aborted[id]
		delete(t.aborted, id)
		if a != nil && a.batches {
			return false, &a.AbortedTransaction
		}
		return true, nil
	default:
		_, seen := t.committed[id]
		delete(t.committed, id)
		return !seen, nil
	}
}
