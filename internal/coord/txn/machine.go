package txn

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// Limits are the configuration of transactions. They may change at any time.
type Limits struct {
	Expiration     time.Duration // how long unused transactional IDs are kept
	ExpirationScan time.Duration // interval between searches for unused IDs; 0 disables the search
	MaxTimeout     time.Duration // transaction.max.timeout.ms
	RecordMaxBytes int           // size limit of one record
}

// Machine has the transactional IDs of one partition of __transaction_state. It is a
// coordinator.Machine, without a clock, goroutines or I/O.
type Machine struct {
	limits func() Limits
	nextID func() (kafka.ProducerID, bool) // returns false if no producer ID is reserved
	send   func(Markers)                   // must not block
	logger *slog.Logger
	byID   map[string]*transaction
	budget *budget.Budget // shared by the machines of a node; may be nil
	count  uint64         // counts deferred operations, for the keys of their timers
	// cluster returns the value for the Cluster field of a new decision, the tag by which backups
	// order committed transactions. If cluster is nil or returns 0, markers are not tagged.
	cluster func() uint64
	holding *cut   // nil unless commit markers are held back for a backup cut; see Hold
	awaited []*cut // calls of Decided that wait for markers

	ancestry func() ancestry
	owners   map[string][]Owner // as of the last Hold, by its round

	timeouts *timeouts                 // shared by the machines of a node
	retiring map[kafka.ProducerID]bool // after a reset of the WAL; see Doubts.release

	unloaded atomic.Bool // read by the sender of markers
}

// New returns an empty machine. It calls send with the markers of each transaction whose outcome is
// committed.
func New(limits func() Limits, nextID func() (kafka.ProducerID, bool), send func(Markers), logger *slog.Logger) *Machine {
	return &Machine{
		limits: limits, nextID: nextID, send: send, logger: logger, byID: make(map[string]*transaction),
		ancestry: func() ancestry { return original{} }, timeouts: &timeouts{},
	}
}

// Loaded continues unfinished transactions.
func (m *Machine) Loaded(tx *coordinator.Tx) {
	for _, id := range slices.Sorted(maps.Keys(m.byID)) {
		t := m.byID[id]
		if m.retiring[t.producer.ID] && !t.retired(t.producer.ID) {
			_ = m.writeRetired(tx, t) // settler.confirm repeats it
		}
		switch {
		case t.preparing() && len(t.topics) == 0:
			m.complete(tx, t)
		case t.preparing():
			m.sendMarkers(tx, t)
		case t.status == Ongoing && m.ancestry().Inherited(t.producer.ID):
			m.abortOpen(tx, t, "it was open at a recovery")
		case t.status == Ongoing:
			m.scheduleTimeout(tx, t)
		}
	}
	m.scheduleExpiry(tx)
}

// Unloaded fails the deferred operations.
func (m *Machine) Unloaded(err error) {
	m.unloaded.Store(true)
	for _, a := range m.awaited {
		a.promise.Fail(err)
	}
	for _, t := range m.byID {
		m.budget.Add(-1, -bytesOf(t.id))
		for _, h := range t.deferred {
			h.fail(err)
		}
	}
}

// write appends the record of the transaction.
func (m *Machine) write(tx *coordinator.Tx, t *transaction) {
	t.updated = tx.Millis()
	tx.Append(t.record())
}

// Describe returns the state of a transactional ID, or TRANSACTIONAL_ID_NOT_FOUND.
func (m *Machine) Describe(id string) (Description, error) {
	t := m.byID[id]
	if id == "" {
		return Description{}, errNoID
	}
	if t == nil {
		return Description{}, kafka.ErrTransactionalIDNotFound.With("transactional ID %s not found", id)
	}
	return t.describe(), nil
}

// List returns the transactional IDs for which want is true, sorted.
func (m *Machine) List(want func(*Description) bool) []Description {
	var all []Description
	for _, t := range m.byID {
		if d := t.describe(); want(&d) {
			all = append(all, d)
		}
	}
	slices.SortFunc(all, func(a, b Description) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// deferMax is how long an operation waits for a transaction whose markers are being written.
// Waiting here is faster than a client's retry, which comes after 20 to 100 ms.
const deferMax = 100 * time.Millisecond

// deferred is an operation that waits until its transaction is complete.
type deferred struct {
	timer coordinator.TimerKey
	run   func(*coordinator.Tx)
	fail  func(error)
}

// deferUntilComplete runs op once the transaction is complete. It answers p with
// CONCURRENT_TRANSACTIONS at the deadline, which the first call sets.
func deferUntilComplete[R any](m *Machine, tx *coordinator.Tx, t *transaction, deadline *time.Time, p *coordinator.Promise[R], op func(*coordinator.Tx)) {
	if deadline.IsZero() {
		*deadline = tx.Now.Add(deferMax)
	}
	refuse := func(tx *coordinator.Tx) {
		coordinator.Refuse(tx, p, kafka.ErrConcurrentTransactions.With("the previous transaction of %s is not complete", t.id))
	}
	if !deadline.After(tx.Now) {
		refuse(tx)
		return
	}
	m.count++
	h := &deferred{timer: coordinator.TimerKey{Kind: "deferred", A: t.id, B: strconv.FormatUint(m.count, 36)}, run: op, fail: p.Fail}
	t.deferred = append(t.deferred, h)
	tx.After(h.timer, deadline.Sub(tx.Now), func(tx *coordinator.Tx) {
		t.deferred = slices.DeleteFunc(t.deferred, func(other *deferred) bool { return other == h })
		refuse(tx)
	})
}

// runDeferred runs the operations that waited for the transaction.
func (t *transaction) runDeferred(tx *coordinator.Tx) {
	waiting := t.deferred
	t.deferred = nil
	for _, h := range waiting {
		tx.Cancel(h.timer)
		h.run(tx)
	}
}

// expiryStep is the maximum number of tombstones of one operation, so that other operations can run
// in between.
const expiryStep = 1000

var expiryKey = coordinator.TimerKey{Kind: "expiry"}

// scheduleExpiry schedules the next search for unused transactional IDs.
func (m *Machine) scheduleExpiry(tx *coordinator.Tx) {
	if every := m.limits().ExpirationScan; every > 0 {
		tx.After(expiryKey, every, m.expire)
	}
}

// expire removes transactional IDs that were unused for Limits.Expiration and have no open
// transaction.
func (m *Machine) expire(tx *coordinator.Tx) {
	before := tx.Confirmed().Add(-m.limits().Expiration).UnixMilli()
	var expired []*transaction
	for _, t := range m.byID {
		if t.idle() && t.updated <= before {
			expired = append(expired, t)
		}
	}
	slices.SortFunc(expired, func(a, b *transaction) int { return cmp.Compare(a.id, b.id) })
	more := len(expired) > expiryStep
	for _, t := range expired[:min(len(expired), expiryStep)] {
		m.remove(t.id)
		tx.Append(coordinator.Record{Key: recordKey(t.id)})
	}
	if len(expired) > 0 {
		m.logger.Info("transactional IDs expired", "count", min(len(expired), expiryStep), "unused", m.limits().Expiration)
	}
	if more {
		tx.After(expiryKey, 0, m.expire)
		return
	}
	m.scheduleExpiry(tx)
}
