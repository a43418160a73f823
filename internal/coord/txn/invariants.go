package txn

import (
	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
)

// This file asserts the invariants in doc.go for the requests of clients and for timeouts. A replay
// applies whatever the log has, and loss.go overrules outcomes on purpose.

// assertInitialized is called before a client receives a producer. had is the one that the
// transactional ID had before. A new client never shares it, and none gets the fencing epoch.
func (t *transaction) assertInitialized(r *Init, had kafka.Producer) {
	shared := !r.named() && t.producer == had
	if shared || t.producer.Epoch > epochLast || !t.idle() {
		invariant.Report("a client of %s gets %v after %v, in state %s", t.id, t.producer, had, t.status)
	}
}

// assertBegins is called before a transaction begins. The last one is complete, and the producer
// is one of this cluster.
func (m *Machine) assertBegins(t *transaction) {
	if !t.idle() || m.ancestry().Inherited(t.producer.ID) {
		invariant.Report("%v of %s begins a transaction in state %s, or is inherited", t.producer, t.id, t.status)
	}
}

// assertAdded is called before the record that permits a producer's batches in these partitions.
func (t *transaction) assertAdded(topics []Topic) {
	if name, partition, lacks := t.lacks(topics); lacks {
		invariant.Report("the transaction of %s would get no marker in %s-%d, which was added", t.id, name, partition)
	}
}

// assertUndecided refuses a second outcome, after which some partitions could commit the
// transaction and others abort it (invariant 11). Only an open transaction can commit.
func (t *transaction) assertUndecided(commit bool) error {
	if t.preparing() || (commit && t.status != Ongoing) {
		return invariant.Broken("the transaction of %s would be decided in state %s", t.id, t.status)
	}
	return nil
}

// assertDecided refuses markers without an outcome, which would abort the records of an open
// transaction.
func (t *transaction) assertDecided() error {
	if !t.preparing() {
		return invariant.Broken("markers of %s would be sent in state %s", t.id, t.status)
	}
	return nil
}

// assertMarked is called before a transaction is complete, which takes an outcome and all markers.
func (t *transaction) assertMarked() {
	if !t.preparing() || len(t.topics) > 0 {
		invariant.Report("the transaction of %s completes in state %s, with %d topics that lack markers",
			t.id, t.status, len(t.topics))
	}
}
