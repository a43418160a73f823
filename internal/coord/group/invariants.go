package group

import (
	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
)

// This file asserts the invariants in doc.go; classic.transition has those of a classic group's
// states. A replay is exempt, because compaction and losses leave any mix of records. No assertion
// refuses an operation, because none of these steps destroys records.

// assertGeneration is called when a generation begins. Its leader, who computes the assignment, is
// one of its members, and each member is listed once.
func (g *classic) assertGeneration() {
	if len(g.members) != len(g.byID) || (len(g.members) > 0 && g.byID[g.leader] == nil) {
		invariant.Report("generation %d of group %s has %d members with %d IDs, and the leader %q",
			g.generation, g.id, len(g.members), len(g.byID), g.leader)
	}
}

// assertAssigned is called before a member receives its assignment, which must be that of the
// current generation (invariant 16).
func (g *classic) assertAssigned(mb *member) {
	if g.state != Stable || g.byID[mb.id] != mb {
		invariant.Report("%s gets an assignment of group %s, which is %v, or has another such member",
			mb.id, g.id, g.state)
	}
}

// assertStep is called before a member of a consumer group takes a step from before to after. It
// gets no partition that another member has, and gives up none that it may still read
// (invariant 16).
func (g *consumerGroup) assertStep(r *reconciliation, before, after *consumerMember) {
	has := func(mb *consumerMember, tp kafka.TopicPartition) bool {
		return mb.assigned.has(tp.Topic, tp.Partition) || mb.pending.has(tp.Topic, tp.Partition)
	}
	for tp := range after.assigned.all {
		if owner, taken := g.owners[tp]; taken && owner != after.id && !has(before, tp) {
			invariant.Report("in group %s, %s gets partition %s, which %s has", g.id, after.id, tp, owner)
		}
	}
	held := [...]epochAssignment{before.assigned, nil}
	if before.state == memberUnrevoked { // in any other state, they are left over from a damaged log
		held[1] = before.pending
	}
	for _, partitions := range held {
		for tp := range partitions.all {
			if !has(after, tp) && (!r.ownedKnown || r.owned.Has(tp.Topic, tp.Partition)) {
				invariant.Report("in group %s, %s loses partition %s, but has not revoked it", g.id, after.id, tp)
			}
		}
	}
}

// assertOrdered is called when a member was added at position i of the order, or removed there.
func (t *memberTable[M]) assertOrdered(i int) {
	sorted := true
	for j := max(i, 1); j < min(i+2, len(t.order)); j++ {
		sorted = sorted && t.order[j-1] < t.order[j]
	}
	if !sorted || len(t.order) != len(t.members) {
		invariant.Report("group %s has %d members, but %d in its order, or that is not sorted",
			t.id, len(t.members), len(t.order))
	}
}

// assertMayCommit is called before offsets are stored outside a transaction. While a group has
// members, only they and the copies from another cluster change its offsets (invariant 15).
func (m *Machine) assertMayCommit(r *Commit) {
	if r.Copied {
		return
	}
	stranger := false
	switch g := m.groupOf(r.Group).(type) {
	case *classic:
		stranger = len(g.members) > 0 && g.byID[r.MemberID] == nil
	case *consumerGroup:
		stranger = len(g.members) > 0 && g.members[r.MemberID] == nil
	case *streamsGroup:
		_, known := g.members[r.MemberID]
		stranger = len(g.members) > 0 && !known
	}
	if stranger {
		invariant.Report("%q commits offsets of group %s, but is none of its members", r.MemberID, r.Group)
	}
}
