package group

import (
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// A Fetch names no group, so only the coordinator can stop a consumer: by withholding partitions
// from its assignment. A pause withholds all partitions, and a reset of a running group (reset.go)
// those that it moves. The assignment itself stays, so each member gets the same partitions back.
//
// Whenever the set of withheld partitions changes, the group's generation or epoch rises, and each
// member catches up at its own pace. Suppose that A has partition 0, B has partition 1, and the
// group is paused in generation 4. It enters generation 5. A's next heartbeat tells it to join
// again; it commits, and gets an empty assignment at once. B is busy with a batch for ten minutes.
// Until it has finished, it stays in generation 4, may commit, and is listed as a holder. An
// ordinary rebalance would instead remove B after its rebalance timeout, and let a cooperative A
// read on while it waits for B.
//
// The pause itself is in the cluster's metadata. Members learn of it only through their own
// requests, so these look it up, and the machine needs no notification.

// withholding is what an operator has done to a group. It exists from the start of a pause or reset
// until all members have caught up with its end, and its last moves are forgotten.
//
// Three things withhold partitions, in any combination: the pause, a reset that waits, and a recall
// (recall.go). A partition whose offset is reset goes through these states:
//
//	state      shown by           ends when
//	awaited    reset.waits        its owner has handed it back
//	moved      moved.since == 0   neither a pause nor a recall withholds it
//	returning  moved.since > 0    all members have caught up
//	returned   lastMoves only     see LastMove
type withholding struct {
	group   string
	paused  bool   // the members' assignments follow a pause
	settled bool   // all members have caught up with the last change of the withheld partitions
	reset   *reset // the last reset; nil once nobody can ask for its outcome any more
	moved   map[kafka.TopicPartition]moved
	// starts are offsets for partitions that have none. They wait here only while an open
	// transaction has an offset of the partition: a later record would replace that one.
	starts map[kafka.TopicPartition]kafka.Offset
	oldest int32 // classic.oldest, between the replay and the load

	lastMoves map[kafka.TopicPartition]*LastMove
	late      partitionsByMember // who held the partitions that were moved forward, and may commit late

	// The remaining fields are not stored. After a load, all members catch up once more.

	// holders has the members of the classic protocol that have not confirmed an assignment without
	// the withheld partitions, with those that they may own; nil stands for any.
	holders map[string][]kafka.TopicPartition
	unfit   string // classic.unfit in the current generation; if set, nothing is withheld
	changed bool   // the record is outdated

	recall *recall            // nil unless partitions are recalled
	owners partitionsByMember // whom the withheld partitions were taken from
	drops  drops
}

// withholds reports whether no member may be given the partition. w may be nil.
func (w *withholding) withholds(tp kafka.TopicPartition) bool {
	return w != nil && (w.paused || w.recall.has(tp) || w.reset.waits() && w.reset.moves(tp))
}

// active reports whether any partition is withheld. w may be nil.
func (w *withholding) active() bool {
	return w != nil && (w.paused || w.recall != nil || w.reset.waits())
}

// withholdingOf returns the withholding of an existing group, which it creates if necessary. The
// caller must call Machine.save.
func (m *Machine) withholdingOf(id string) *withholding {
	if m.withheld[id] == nil {
		put(&m.withheld, id, &withholding{group: id, settled: true})
	}
	return m.withheld[id]
}

// followPause makes a classic or consumer group follow the metadata's pause, or its end.
func (m *Machine) followPause(tx *coordinator.Tx, id string) {
	paused := m.isPaused(id) && (m.classics[id] != nil || m.consumer(id) != nil)
	if w := m.withheld[id]; paused == (w != nil && w.paused) {
		return
	}
	w := m.withholdingOf(id)
	w.paused = paused
	cause := "group was resumed"
	if paused {
		cause = "group was paused"
	}
	m.reassign(tx, w, cause)
	m.save(tx, w)
}

// reassign makes the members catch up with the withheld partitions.
func (m *Machine) reassign(tx *coordinator.Tx, w *withholding, cause string) {
	w.settled = false
	w.holders = nil
	w.unfit = ""
	w.changed = true
	m.noteOwners(w)
	next := int32(1) // the first generation or epoch that follows the change
	switch g := m.groupOf(w.group).(type) {
	case *classic:
		next = m.reassignClassic(tx, w, g, cause)
	case *consumerGroup:
		next = m.reassignConsumers(tx, w, g, cause)
	}
	for tp, mv := range w.moved { // map order does not matter here
		// A failover or a change of the group's type can lower the generation.
		if mv.since > next || mv.since == 0 && !w.withholds(tp) {
			mv.since = next
			w.moved[tp] = mv
		}
	}
}

// migrated is called when a group has changed between the classic and the consumer protocol.
func (m *Machine) migrated(tx *coordinator.Tx, id string) {
	if w := m.withheld[id]; w != nil && (w.active() || !w.settled) {
		m.reassign(tx, w, "group changed its protocol during a pause or reset")
		m.save(tx, w)
	}
}

// loadWithheld continues the pauses and resets in the log.
func (m *Machine) loadWithheld(tx *coordinator.Tx) {
	for _, id := range slices.Sorted(maps.Keys(m.withheld)) {
		w := m.withheld[id]
		if m.groupOf(id) == nil {
			m.endWithholding(tx, id)
			continue
		}
		if g := m.classics[id]; g != nil {
			g.oldest = w.oldest
			w.unfit = g.unfit()
		}
		if w.reset != nil {
			w.reset.since = tx.Now
		}
		m.loadRecall(tx, w)
		m.loadMoves(tx, w)
		if !w.settled {
			m.reassign(tx, w, "coordinator changed during a pause or reset")
		}
		m.save(tx, w)
	}
}

func withholdKey(group string) coordinator.TimerKey {
	return coordinator.TimerKey{Kind: "withhold", A: group}
}

// save writes the record of a withholding if it has changed, and schedules the next review. It
// removes a withholding of which nothing is left.
func (m *Machine) save(tx *coordinator.Tx, w *withholding) {
	over := !w.paused && w.settled && w.reset == nil && len(w.starts)+len(w.late)+w.drops.count == 0
	if over && len(w.lastMoves) == 0 {
		m.endWithholding(tx, w.group)
		return
	}
	if w.changed {
		tx.Append(m.withholdingRecord(w))
		w.changed = false
	}
	// A review depends on all members and on transactions. Running it with each of their requests
	// would take quadratic time in a large group.
	after := 10 * time.Second
	switch {
	case w.reset.waits():
		after = 100 * time.Millisecond
	case !w.settled:
		after = time.Second
	case over:
		after = time.Minute
	}
	tx.After(withholdKey(w.group), after, func(tx *coordinator.Tx) { m.review(tx, w.group) })
}

func (m *Machine) endWithholding(tx *coordinator.Tx, id string) {
	if m.withheld[id] != nil {
		delete(m.withheld, id)
		tx.Cancel(withholdKey(id))
		tx.Append(tombstone(withholdingKind, id))
	}
}

// review takes the steps of a withholding that have become possible.
func (m *Machine) review(tx *coordinator.Tx, id string) {
	m.followPause(tx, id)
	w := m.withheld[id]
	if w == nil {
		return
	}
	m.writeStarts(tx, w)
	switch {
	case w.reset.waits():
		m.advanceReset(tx, w)
	case w.reset != nil && tx.Now.Sub(w.reset.since) >= outcomeKept:
		w.reset = nil
		w.changed = true
	}
	if w.recall != nil {
		m.reviewRecall(tx, w)
	}
	m.reviewMoves(tx, w)
	// Only an unsettled record makes the next coordinator continue a recall.
	if !w.settled && w.recall == nil && m.caughtUp(w) {
		m.settleWithholding(tx, w)
	}
	m.save(tx, w)
}

// caughtUp reports whether each member has exactly the partitions that are not withheld from it.
func (m *Machine) caughtUp(w *withholding) bool {
	switch g := m.groupOf(w.group).(type) {
	case *classic:
		if g.state != Stable && g.state != Empty || len(g.pendingSync) > 0 || slices.ContainsFunc(g.members, g.lags) {
			return false
		}
	case *consumerGroup:
		if len(g.members) > 0 && !g.settled() {
			return false
		}
	}
	return w.unfit != "" || len(m.holders(w, w.withholds)) == 0
}

// settleWithholding returns to the ordinary checks, which refuse all commits of older generations.
func (m *Machine) settleWithholding(tx *coordinator.Tx, w *withholding) {
	w.settled = true
	w.changed = true
	w.holders = nil
	maps.DeleteFunc(w.moved, func(_ kafka.TopicPartition, mv moved) bool { return mv.since > 0 })
	if g := m.classics[w.group]; g != nil {
		g.oldest = 0
		m.history.end(tx, g.id, g.generation)
	}
}

// addStarts gives offsets to partitions that have none, so that a member that gets them back does
// not start by auto.offset.reset. A member that owns one keeps its position, and commits over it.
func (m *Machine) addStarts(tx *coordinator.Tx, w *withholding, starts []Position) {
	for _, s := range starts {
		put(&w.starts, s.Partition, s.Offset)
		w.changed = true
	}
	m.writeStarts(tx, w)
}

func (m *Machine) writeStarts(tx *coordinator.Tx, w *withholding) {
	topics := m.topics()
	for _, tp := range slices.SortedFunc(maps.Keys(w.starts), kafka.TopicPartition.Compare) {
		name, exists := topics.ByID(tp.Topic)
		if _, has := m.committedAt(w.group, tp); exists && !has {
			if m.unstable(w.group, name, tp.Partition) {
				continue
			}
			m.writeOffset(tx, w.group, name, Position{tp, w.starts[tp]})
		}
		delete(w.starts, tp)
		w.changed = true
	}
}

// committedAt returns a group's committed offset in a partition; NoOffset and false if it has none.
func (m *Machine) committedAt(group string, tp kafka.TopicPartition) (kafka.Offset, bool) {
	name, _ := m.topics().ByID(tp.Topic)
	if c := m.offset(group, name, tp.Partition); c != nil && c.isOf(tp.Topic) && c.offset >= 0 {
		return c.offset, true
	}
	return kafka.NoOffset, false
}

// Holder is a member that has not handed back withheld partitions.
type Holder struct {
	ID         string
	Instance   string // group.instance.id, "" for none
	Client     string
	Host       string
	Partitions []kafka.TopicPartition // empty if a rebalance leaves them unknown

	responded bool // it has joined without them, and only its confirmation is missing
}

// holders returns the members that may still own a partition for which of is true.
func (m *Machine) holders(w *withholding, of func(kafka.TopicPartition) bool) []Holder {
	switch g := m.groupOf(w.group).(type) {
	case *classic:
		return m.classicHolders(w, g, of)
	case *consumerGroup:
		return g.holders(w, of)
	}
	return nil
}
