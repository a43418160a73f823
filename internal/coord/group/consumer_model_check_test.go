package group

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
)

// check fails if a partition has two owners, if a client owns a partition that the coordinator has
// assigned to another, or if a member has to revoke a partition of its target assignment.
func (w *model) check(before map[string]*consumerMember) {
	g := w.m.consumer("g")
	if g == nil {
		w.checkClassic()
		return
	}
	w.kinds["consumer "+g.state()]++
	owners := map[kafka.TopicPartition]string{}
	for _, id := range g.order {
		mb := g.members[id]
		for _, h := range []epochAssignment{mb.assigned, mb.pending} {
			for tp := range h.all {
				if o, taken := owners[tp]; taken {
					w.t.Fatalf("%v is assigned to %s and %s", tp, o, id)
				}
				owners[tp] = id
			}
		}
		for tp := range mb.pending.all {
			old := before[id]
			if (old == nil || !old.pending.has(tp.Topic, tp.Partition)) && g.targets[id].Has(tp.Topic, tp.Partition) {
				w.t.Fatalf("%s has to revoke %v, which is in its target assignment", id, tp)
			}
			if old == nil || !old.pending.has(tp.Topic, tp.Partition) {
				w.revoked++
			}
		}
	}
	if !maps.Equal(owners, g.owners) {
		w.t.Fatalf("owners %v, want %v", g.owners, owners)
	}
	if !slices.IsSorted(g.order) || len(g.order) != len(g.members) {
		w.t.Fatalf("order %v with %d members", g.order, len(g.members))
	}
	for _, a := range w.actors {
		mb := g.members[a.memberID]
		if mb == nil || a.classic && a.epoch != mb.epoch {
			continue // it was removed, so its commits are refused
		}
		for tp := range a.owned {
			if !mb.assigned.has(tp.Topic, tp.Partition) && !mb.pending.has(tp.Topic, tp.Partition) {
				w.t.Fatalf("%s owns %v, but is assigned %v and has to revoke %v", a.name, tp, mb.assigned, mb.pending)
			}
		}
	}
}

// checkClassic fails if a partition has two owners in a generation.
func (w *model) checkClassic() {
	g := w.m.classics["g"]
	if g == nil {
		return
	}
	w.kinds["classic "+g.state.String()]++
	owners := map[kafka.TopicPartition]string{}
	for _, a := range w.actors {
		if g.byID[a.memberID] == nil || a.epoch != g.generation {
			continue
		}
		for tp := range a.owned {
			if o, taken := owners[tp]; taken {
				w.t.Fatalf("in generation %d %v is owned by %s and %s", g.generation, tp, o, a.name)
			}
			owners[tp] = a.name
		}
	}
}

// print formats the state that the log must restore.
func (m *Machine) print() string {
	var b strings.Builder
	for _, id := range m.consumerIDs() {
		g := m.consumer(id)
		fmt.Fprintf(&b, "consumer %s epoch %d target %d hash %x\n", id, g.epoch, g.targetEpoch, g.hash)
		for _, member := range g.order {
			mb := *g.members[member]
			fmt.Fprintf(&b, "  %s %s\n  target %v\n", member, printConsumer(&mb), g.targets[member])
		}
		for _, pattern := range slices.Sorted(maps.Keys(g.regexes)) {
			fmt.Fprintf(&b, "  regex %s %v\n", pattern, g.regexes[pattern].topics)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(m.classics)) {
		g := m.classics[id]
		if g.state == Stable || g.state == Empty {
			fmt.Fprintf(&b, "classic %s %v %d members\n", id, g.state, len(g.members))
		}
	}
	return b.String()
}

func printConsumer(mb *consumerMember) string {
	out := fmt.Sprintf("instance=%s rack=%s client=%s%s topics=%v regex=%q rebalance=%d assignor=%s epoch=%d previous=%d state=%d assigned=%s pending=%s",
		str(mb.instance), str(mb.rack), mb.clientID, mb.clientHost, mb.topics, mb.regex, mb.rebalanceTimeout, str(mb.assignor), mb.epoch,
		mb.previousEpoch, mb.state, printAssignment(mb.assigned, true), printAssignment(mb.pending, true))
	if mb.classic != nil {
		out += fmt.Sprintf(" classic %d %d protocols", mb.classic.sessionTimeout, len(mb.classic.protocols))
	}
	return out
}

func (m *Machine) consumerIDs() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.groups)), func(id string) bool { return m.consumer(id) == nil })
}
