package txn

import (
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// Init is an InitProducerId request.
type Init struct {
	ID       string
	Timeout  int32 // milliseconds
	Producer kafka.Producer
	Client   budget.Client
	deadline time.Time
}

// named reports whether the request includes the client's previous producer ID and epoch.
func (r *Init) named() bool { return r.Producer.ID != kafka.NoProducerID }

// Init assigns the next producer epoch to the client, after aborting any open transaction. A client
// that was replaced by another gets PRODUCER_FENCED.
func (m *Machine) Init(tx *coordinator.Tx, r *Init, p *coordinator.Promise[kafka.Producer]) {
	if m.initInherited(tx, r, p) {
		return
	}
	t := m.byID[r.ID]
	if t == nil {
		if err := m.admit(r); err != nil {
			coordinator.Refuse(tx, p, err)
			return
		}
		id, ok := m.nextID()
		if !ok {
			coordinator.Refuse(tx, p, errNoProducerID)
			return
		}
		t = newTransaction(r.ID, id)
		m.put(t)
	}
	switch {
	case t.preparing():
		deferUntilComplete(m, tx, t, &r.deadline, p, func(tx *coordinator.Tx) { m.Init(tx, r, p) })
	case t.uncommitted > 0:
		coordinator.Refuse(tx, p, kafka.ErrConcurrentTransactions.With("the previous InitProducerId of %s is not committed", r.ID))
	case !t.continues(r):
		coordinator.Refuse(tx, p, kafka.ErrProducerFenced.With("transactional ID %s belongs to %v, not to %v", r.ID, t.producer, r.Producer))
	case t.status == Ongoing:
		if m.abort(tx, t, "InitProducerId"); t.status == Ongoing {
			coordinator.Refuse(tx, p, errNoProducerID)
			return
		}
		m.Init(tx, r, p) // defers the request until the markers are written
	default:
		replaces := !r.named() && t.producer.Epoch != record.NoProducerEpoch
		had := t.producer
		if err := m.nextEpoch(t, r); err != nil {
			coordinator.Refuse(tx, p, err)
			return
		}
		if replaces {
			t.fencings.Replaced = tx.Millis()
		}
		t.assertInitialized(r, had)
		t.status, t.timeout, t.started = Empty, r.Timeout, -1
		t.uncommitted++
		tx.OnCommit(func() { t.uncommitted-- })
		m.write(tx, t)
		coordinator.Answer(tx, p, t.producer)
	}
}

var errNoProducerID = kafka.ErrCoordinatorLoadInProgress.With("no producer ID is reserved")

// continues reports whether the client may use the transactional ID. It may if the request names no
// producer, the current producer or the previous one.
func (t *transaction) continues(r *Init) bool {
	switch {
	case !r.named(), t.producer.Epoch == record.NoProducerEpoch:
		return true
	case t.status == Ongoing: // a replaced client must not abort the open transaction
		return r.Producer == t.producer
	case r.Producer.ID == t.producer.ID:
		return r.Producer.Epoch == t.producer.Epoch || r.Producer.Epoch == t.lastEpoch
	}
	return r.Producer.ID == t.previous && r.Producer.Epoch == t.lastEpoch && t.lastEpoch >= epochLast
}

// nextEpoch sets the producer for the answer to r: the current producer if r repeats a request,
// otherwise the same ID with the next epoch, or a new producer ID after the last epoch.
func (m *Machine) nextEpoch(t *transaction, r *Init) error {
	known := r.named() && t.producer.Epoch != record.NoProducerEpoch
	if known && r.Producer != t.producer && t.producer.Epoch <= epochLast {
		return nil // continues has checked that r names the previous producer epoch
	}
	last := record.NoProducerEpoch
	if known {
		last = t.producer.Epoch
	}
	if t.producer.Epoch >= epochLast {
		id, ok := m.nextID()
		if !ok {
			return errNoProducerID
		}
		t.previous, t.producer, t.lastEpoch = t.producer.ID, kafka.Producer{ID: id}, last
		return nil
	}
	t.producer.Epoch++
	t.lastEpoch = last
	return nil
}

// Add is an AddPartitionsToTxn request for one transaction. With VerifyOnly, it only checks that
// the partitions were added.
type Add struct {
	ID         string
	Producer   kafka.Producer
	Topics     []Topic
	VerifyOnly bool
	Version    Version
	deadline   time.Time
}

// Add answers once the transaction has the partitions in its committed state; it begins a
// transaction if necessary. With VerifyOnly, it answers TRANSACTION_ABORTABLE if a partition is
// missing.
func (m *Machine) Add(tx *coordinator.Tx, r *Add, p *coordinator.Promise[struct{}]) {
	if err := m.checkInherited(r.ID, r.Producer, r.Version >= V2 && !r.VerifyOnly); err != nil {
		coordinator.Refuse(tx, p, err)
		return
	}
	t := m.byID[r.ID]
	if t == nil {
		coordinator.Refuse(tx, p, unknownID(r.ID))
		return
	}
	if t.preparing() {
		deferUntilComplete(m, tx, t, &r.deadline, p, func(tx *coordinator.Tx) { m.Add(tx, r, p) })
		return
	}
	if err := t.checkProducer(r.Producer); err != nil {
		coordinator.Refuse(tx, p, err)
		return
	}
	if r.VerifyOnly {
		if name, partition, ok := t.lacks(r.Topics); ok {
			coordinator.Refuse(tx, p, kafka.ErrTransactionAbortable.With("partition %s-%d is not in an open transaction of %s", name, partition, r.ID))
			return
		}
		coordinator.Answer(tx, p, struct{}{})
		return
	}
	if topicsBytes(t.topics)+topicsBytes(r.Topics) > m.limits().RecordMaxBytes {
		coordinator.Refuse(tx, p, kafka.ErrTransactionAbortable.With(
			"the transaction of %s has too many partitions: its record would exceed max.message.bytes of %s",
			r.ID, kafka.TransactionStateTopic))
		return
	}
	began := t.status != Ongoing
	if !t.add(r.Topics) && !began {
		coordinator.Answer(tx, p, struct{}{})
		return
	}
	if began {
		m.assertBegins(t)
		t.started = tx.Millis()
		m.scheduleTimeout(tx, t)
	}
	t.status, t.version = Ongoing, r.Version
	t.assertAdded(r.Topics)
	m.write(tx, t)
	coordinator.Answer(tx, p, struct{}{})
}

// lacks returns one of the given partitions that is not in the open transaction, if there is one.
func (t *transaction) lacks(topics []Topic) (name string, partition int32, lacks bool) {
	for _, topic := range topics {
		for _, p := range topic.Partitions {
			if t.status != Ongoing || !t.has(topic.Name, p) {
				return topic.Name, p, true
			}
		}
	}
	return "", 0, false
}

// topicsBytes returns about how many bytes the partitions take in a record.
func topicsBytes(topics []Topic) int {
	n := 0
	for _, t := range topics {
		n += len(t.Name) + 8 + 4*len(t.Partitions)
	}
	return n
}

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
	if m.endInherited(tx, r, p) {
		return
	}
	t := m.byID[r.ID]
	if t == nil {
		coordinator.Refuse(tx, p, unknownID(r.ID))
		return
	}
	retry := r.Producer == t.producer && r.Commit == (t.status == PrepareCommit)
	if t.preparing() && (r.Version >= V2 || retry || m.ancestry().Inherited(r.Producer.ID)) {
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
	t.requested = err == nil
	coordinator.Reply(tx, p, next, err)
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
		case repeated && r.Commit && !t.requested:
			// The coordinator's abort has raised the epoch, so this commit only looks repeated.
			// Kafka Streams recovers from being fenced, but ends on INVALID_TXN_STATE.
			return false, kafka.ErrProducerFenced.With("the coordinator has aborted the transaction of %s", t.id)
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
	if err := t.assertUndecided(commit); err != nil {
		return next, err
	}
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
	t.requested = false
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
	t.assertMarked()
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

// retryAbort is the delay after which an abort is repeated if no producer ID was reserved.
const retryAbort = 100 * time.Millisecond

func (m *Machine) scheduleTimeout(tx *coordinator.Tx, t *transaction) {
	timeout := time.Duration(t.timeout) * time.Millisecond
	age := max(0, tx.Confirmed().Sub(time.UnixMilli(t.started)))
	tx.After(timeoutKey(t.id), max(0, timeout-age), func(tx *coordinator.Tx) { m.timeOut(tx, t) })
}

// abortOpen is like abort, but retries by itself while the transaction is open.
func (m *Machine) abortOpen(tx *coordinator.Tx, t *transaction, reason string) {
	if t.status != Ongoing || m.byID[t.id] != t {
		return
	}
	if m.abort(tx, t, reason); t.status == Ongoing {
		tx.After(timeoutKey(t.id), retryAbort, func(tx *coordinator.Tx) { m.abortOpen(tx, t, reason) })
	}
}
