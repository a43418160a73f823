package group

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
)

// A member of a classic group hands partitions back in three steps:
//
//  1. Its heartbeat is answered with REBALANCE_IN_PROGRESS, and it joins. An eager member has then
//     revoked everything; a cooperative one reports what it owns.
//  2. Its SyncGroup is answered without the withheld partitions. A cooperative member revokes them,
//     and repeats both steps.
//  3. A heartbeat in the new generation confirms that it has received that answer. The join alone
//     is not enough: kafka-python keeps the position of a partition that it gets straight back.

// unfit returns why partitions cannot be withheld from the group's members; "" if they can.
func (g *classic) unfit() string {
	assignor := kafka.OrEmpty(g.protocol)
	switch {
	case g.protocolType == "connect":
		return "it is a group of Kafka Connect's workers, which share connectors instead of partitions"
	case len(g.members) == 0:
		return ""
	case !g.isConsumer():
		return fmt.Sprintf("its members are not consumers (protocol type %.40q)", g.protocolType)
	case g.supported[StreamsAssignor] > 0:
		return streamsUnfit
	}
	for _, mb := range g.members {
		a := kmsg.NewConsumerMemberAssignment()
		switch {
		case len(mb.assignment) == 0:
		case a.ReadFrom(mb.assignment) != nil:
			return fmt.Sprintf("the assignments of its assignor %.40q are not in the consumer's format", assignor)
		// The user data of the sticky assignors only help to compute the next assignment.
		case len(a.UserData) > 0 && assignor != "sticky" && assignor != cooperativeSticky:
			return fmt.Sprintf("its assignor %.40q sends members user data, which may name the partitions", assignor)
		}
	}
	return ""
}

const streamsUnfit = "it is a Kafka Streams application, which fails or deletes its local state if it loses its tasks"

// reassignClassic starts a generation with the same members and assignments, and returns it. During
// a rebalance, it returns the generation of that rebalance, which no member has an assignment of.
func (m *Machine) reassignClassic(tx *coordinator.Tx, w *withholding, g *classic, cause string) int32 {
	if w.unfit = g.unfit(); w.unfit != "" {
		return g.generation + 1
	}
	for _, mb := range g.members {
		mb.generation = 0
		if g.state != Stable && w.active() {
			put(&w.holders, mb.id, nil)
		} else if held := lists.Filter(m.mayOwn(g, mb), w.withholds); len(held) > 0 {
			put(&w.holders, mb.id, held)
		}
	}
	switch g.state {
	case Empty, PreparingRebalance:
		return g.generation + 1
	case CompletingRebalance:
		return g.generation
	}
	why := Rebalance{Cause: cause}
	if groupRecord(g).Size() > m.limits().RecordMaxBytes { // the owned partitions in the subscriptions have grown
		m.prepareRebalance(tx, g, why)
		return g.generation + 1
	}
	if g.oldest == 0 {
		g.oldest = g.generation
	}
	g.generation++
	clear(g.pendingSync)
	m.history.begin(tx, g.id, g.generation, why)
	tx.Append(groupRecord(g))
	return g.generation
}

// mayOwn returns the partitions that a member is assigned, or has reported in its last JoinGroup.
func (m *Machine) mayOwn(g *classic, mb *member) []kafka.TopicPartition {
	all := slices.Concat(m.assignedTo(mb), m.reportedBy(g, mb))
	slices.SortFunc(all, kafka.TopicPartition.Compare)
	return slices.Compact(all)
}

func (m *Machine) assignedTo(mb *member) (all []kafka.TopicPartition) {
	topics := m.topics()
	for name, partitions := range assignedPartitions(mb.assignment) { // the callers sort or only search the result
		if id, ok := topics.ID(name); ok {
			for _, p := range partitions {
				all = append(all, kafka.TopicPartition{Topic: id, Partition: p})
			}
		}
	}
	return all
}

func (m *Machine) reportedBy(g *classic, mb *member) (all []kafka.TopicPartition) {
	if sub, ok := g.subscriptionOf(mb); ok {
		for tp := range assignedIn(0, m.ownedBy(sub)).all {
			all = append(all, tp)
		}
	}
	return all
}

// inGeneration reports whether a member may send heartbeats and commits with the generation.
func (g *classic) inGeneration(generation int32) bool {
	return generation == g.generation || g.oldest > 0 && g.oldest <= generation && generation < g.generation
}

// lags reports whether a member's assignment is older than the withheld partitions.
func (g *classic) lags(mb *member) bool { return g.oldest > 0 && mb.generation != g.generation }

// confirmed reports whether all members have applied their assignments.
func (g *classic) confirmed() bool {
	if g.state != Stable && g.state != Empty || len(g.pendingSync) > 0 {
		return false
	}
	return !slices.ContainsFunc(g.members, func(mb *member) bool { return !mb.confirmed })
}

// mustCatchUp handles a heartbeat to a stable group, and reports whether the member has to join.
func (m *Machine) mustCatchUp(g *classic, mb *member, generation int32) bool {
	w := m.withheld[g.id]
	if _, syncing := g.pendingSync[mb.id]; w == nil || syncing {
		return false
	}
	if g.lags(mb) {
		return true
	}
	if _, holds := w.holders[mb.id]; !holds || generation != g.generation {
		return false
	}
	// Some eager members report their previous partitions, and would not join again by themselves.
	if slices.ContainsFunc(m.reportedBy(g, mb), w.withholds) {
		return true
	}
	delete(w.holders, mb.id)
	return false
}

// catchesUp reports whether a member joins a stable group only because partitions are withheld or
// returned, so that the assignment can stay. That includes a member that has already caught up and
// joins once more, as after a lost answer: a rebalance would remove those that are still busy.
func (m *Machine) catchesUp(g *classic, mb *member, r *JoinRequest) bool {
	w := m.withheld[g.id]
	if w == nil || g.state != Stable || g.protocol == nil {
		return false
	}
	if _, holds := w.holders[mb.id]; !holds && g.oldest == 0 {
		return false
	}
	topics := g.topicsOf(&member{protocols: r.protocols})
	return topics != nil && maps.Equal(topics, g.topicsOf(mb)) && !m.handsOver(g, mb)
}

// handsOver reports whether a cooperative rebalance has left a partition of the member unassigned.
// The member's next join starts the rebalance that assigns it.
func (m *Machine) handsOver(g *classic, mb *member) bool {
	unassigned := map[kafka.TopicPartition]struct{}{}
	for _, tp := range m.reportedBy(g, mb) {
		unassigned[tp] = struct{}{}
	}
	for _, other := range slices.Concat([]*member{mb}, g.members) {
		if len(unassigned) == 0 {
			break
		}
		for _, tp := range m.assignedTo(other) {
			delete(unassigned, tp)
		}
	}
	return len(unassigned) > 0
}

// catchUp answers such a join without waiting for other members. The leader stays the leader, since
// only it watches the topics' metadata; the assignment that it computes is ignored. With
// SkipAssignment (KIP-814), franz-go would join again for as long as it gets other partitions than
// it has computed.
func (m *Machine) catchUp(tx *coordinator.Tx, g *classic, r *JoinRequest, mb *member, p *JoinPromise) {
	m.setMember(tx, g, r, mb, p)
	m.resetSession(tx, g, mb)
	put(&g.pendingSync, mb.id, struct{}{})
	m.answerJoin(tx, g, mb, g.joined(mb, g.leader == mb.id))
}

// assigned is called when the leader's assignment of a new generation is stored.
func (m *Machine) assigned(tx *coordinator.Tx, g *classic) {
	w := m.withheld[g.id]
	if w == nil {
		return
	}
	if w.unfit = g.unfit(); w.unfit != "" {
		w.holders = nil
		w.moved = nil // the members get these partitions even in a pause, so their commits count
		w.recall = nil
	}
	w.changed = true // the generations before this one are no longer valid
	m.save(tx, w)
}

// withoutWithheld returns the assignment that a member gets. It is well-formed even without
// partitions, because the Java client fails on zero bytes.
func (m *Machine) withoutWithheld(g *classic, mb *member) []byte {
	w, a := m.withheld[g.id], kmsg.NewConsumerMemberAssignment()
	if !w.active() || w.unfit != "" || len(mb.assignment) == 0 || a.ReadFrom(mb.assignment) != nil {
		return mb.assignment
	}
	topics := m.topics()
	for i := range a.Topics {
		id, _ := topics.ID(a.Topics[i].Topic)
		a.Topics[i].Partitions = slices.DeleteFunc(a.Topics[i].Partitions, func(p int32) bool {
			return w.withholds(kafka.TopicPartition{Topic: id, Partition: p})
		})
	}
	a.Topics = slices.DeleteFunc(a.Topics, func(t kmsg.ConsumerMemberAssignmentTopic) bool {
		return len(t.Partitions) == 0
	})
	return a.AppendTo(nil)
}

// isHolder reports whether a member of a classic group has yet to hand back partitions.
func (m *Machine) isHolder(g *classic, mb *member) bool {
	w := m.withheld[g.id]
	if w == nil {
		return false
	}
	_, holds := w.holders[mb.id]
	return holds
}

// describedAssignment returns the partitions that a member may be reading.
func (m *Machine) describedAssignment(g *classic, mb *member) []byte {
	if m.isHolder(g, mb) {
		return mb.assignment
	}
	return m.withoutWithheld(g, mb)
}

func (m *Machine) classicHolders(w *withholding, g *classic, of func(kafka.TopicPartition) bool) (all []Holder) {
	for _, mb := range g.members {
		held, holds := w.holders[mb.id]
		if w.unfit != "" {
			held = m.mayOwn(g, mb)
			holds = true
		}
		concerned := lists.Filter(held, of)
		if !holds || held != nil && len(concerned) == 0 {
			continue
		}
		synced := mb.generation == g.generation && !slices.ContainsFunc(m.reportedBy(g, mb), of)
		all = append(all, Holder{
			ID: mb.id, Instance: kafka.OrEmpty(mb.instance), Client: mb.clientID, Host: mb.clientHost,
			Partitions: concerned, responded: synced || mb.join != nil || mb.sync != nil,
		})
	}
	return all
}
