package group

import (
	"maps"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
)

// A reset takes partitions away, and then writes their offsets. A recall has the other order: the
// offsets are written, but a member may still have its old position. That happens when offsets are
// lowered after a loss of records, and when a forced reset removes a member of a classic group.
//
// A removed member forgets its positions when a heartbeat tells it so. If kafka-python wakes up
// before that, it joins again with them, and would undo the reset unless it first applies an
// assignment without the partitions. Only its heartbeat proves that: it discards an assignment that
// arrives between two polls.
//
// A recall needs no record of its own: its partitions are the moved ones that no generation has
// returned yet.

// recall keeps partitions withheld whose new offsets are written.
type recall struct {
	partitions map[kafka.TopicPartition]struct{}
	since      time.Time // when the last partition was added, or the coordinator loaded the group
	removal    *removal  // nil unless members were removed
}

// removal is the wait for removed members to notice it.
type removal struct {
	// unaware has the IDs of those that have sent no heartbeat to a new coordinator. They may take
	// long to find it, whereas the coordinator that removes them only has to wait for fenceNoticed.
	unaware []string
	members int // the size of the group without them
}

const (
	// fenceNoticed is longer than the usual heartbeat interval of a classic member.
	fenceNoticed = 5 * time.Second
	// recallMax keeps a group that never settles from losing the moved partitions for good.
	recallMax = time.Minute
)

// has reports whether the partition is recalled. r may be nil.
func (r *recall) has(tp kafka.TopicPartition) bool {
	if r == nil {
		return false
	}
	_, found := r.partitions[tp]
	return found
}

// addRecall withholds a moved partition until reviewRecall returns it.
func (w *withholding) addRecall(now time.Time, tp kafka.TopicPartition) {
	if w.recall == nil {
		w.recall = &recall{}
	}
	put(&w.recall.partitions, tp, struct{}{})
	w.recall.since = now
	w.settled = false
	w.changed = true
}

// lowered makes a group's members continue at offsets that the caller has just lowered, and adds
// what to the timeline. It works beside a pause or a reset.
func (m *Machine) lowered(tx *coordinator.Tx, group string, partitions []kafka.TopicPartition, what string) {
	m.addToTimeline(tx, group, what)
	g := m.groupOf(group)
	runs := g != nil && !isIdle(g) && m.unfit(group) == ""
	if !runs && m.withheld[group] == nil {
		return
	}
	w := m.withholdingOf(group)
	for _, tp := range partitions {
		w.forgetMove(tp)
		if runs {
			put(&w.moved, tp, moved{skipped: kafka.NoOffset})
			w.addRecall(tx.Now, tp)
		}
	}
	if runs && !w.paused {
		m.reassign(tx, w, "offsets were lowered")
	}
	m.save(tx, w)
}

// loadRecall continues the recall of the previous coordinator.
func (m *Machine) loadRecall(tx *coordinator.Tx, w *withholding) {
	for tp, mv := range w.moved { // map order does not matter here
		if mv.since == 0 && !w.settled {
			w.addRecall(tx.Now, tp)
		}
	}
	g := m.classics[w.group]
	if w.recall == nil || g == nil || w.reset == nil || len(w.reset.state.Fenced) == 0 {
		return
	}
	removed := lists.Map(w.reset.state.Fenced, func(h Holder) string { return h.ID })
	// The group's record loses a member only at the end of the next rebalance.
	if back := lists.Filter(removed, func(id string) bool { return g.byID[id] != nil }); len(back) > 0 {
		m.removeByForce(tx, w.group, back)
	}
	w.recall.removal = &removal{unaware: removed, members: len(g.members)}
}

// toldOfRemoval is called when a heartbeat is answered with UNKNOWN_MEMBER_ID.
func (m *Machine) toldOfRemoval(group, member string) {
	if w := m.withheld[group]; w != nil && w.recall != nil && w.recall.removal != nil {
		w.recall.removal.unaware = lists.Without(w.recall.removal.unaware, []string{member})
	}
}

// pending reports whether a removed member may yet bring its positions back. g may be nil.
func (r *removal) pending(g *classic, waited time.Duration) bool {
	switch {
	case waited < fenceNoticed:
		return true
	case g == nil, waited >= recallMax:
		return false
	}
	joined := len(g.members) - r.members
	return len(r.unaware) > max(joined, 0) || !g.confirmed()
}

// reviewRecall returns the partitions in which no member has an old position any more. A member
// that is slow delays the partitions of the others by Patience at most.
func (m *Machine) reviewRecall(tx *coordinator.Tx, w *withholding) {
	r := w.recall
	waited := tx.Now.Sub(r.since)
	if r.removal != nil && r.removal.pending(m.classics[w.group], waited) {
		return
	}
	held := m.stillHeld(w, waited >= recallMax)
	if len(held) == len(r.partitions) || len(held) > 0 && waited < Patience {
		return
	}
	r.partitions = held
	if len(held) == 0 {
		w.recall = nil
	}
	if !w.paused {
		m.reassign(tx, w, resetEndedCause)
	}
}

// stillHeld returns the recalled partitions that have not been handed back. A rebalance can leave
// it unknown which ones a member has; once overdue, its assignment decides.
func (m *Machine) stillHeld(w *withholding, overdue bool) map[kafka.TopicPartition]struct{} {
	if w.unfit != "" {
		return nil
	}
	held := map[kafka.TopicPartition]struct{}{}
	for _, h := range m.holders(w, w.recall.has) {
		if g := m.classics[w.group]; g != nil && overdue {
			h.Partitions = lists.Filter(m.mayOwn(g, g.byID[h.ID]), w.recall.has)
		} else if len(h.Partitions) == 0 {
			return maps.Clone(w.recall.partitions)
		}
		for _, tp := range h.Partitions {
			held[tp] = struct{}{}
		}
	}
	return held
}
