package group

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
)

// A static member that returns with other topics needs a rebalance. Otherwise nobody would read a
// topic that a new release has added (KAFKA-12759). But in a rollout, the next member goes down as
// soon as the last one is back. A rebalance would wait for it, and with an eager assignor all
// members would stop reading meanwhile.
//
// So the member keeps its assignment, and the group rebalances once all members name the same
// topics. A rollout may never get there, as with a canary, so the group also rebalances once no
// member has returned for a session timeout. Until then its record has no leader, which tells the
// next coordinator that a rebalance is due.
//
// Meanwhile the member gets all partitions of a topic that it has added, unless another member has
// some. With "latest", the group would otherwise skip what arrives there during the rollout. An
// assignor with user data of its own may not cope with that, so its group rebalances at once.
//
// The member loses the partitions of a topic that it has dropped, which then wait for the
// rebalance. librdkafka would deliver their records to a program that no longer knows them, and
// commit their offsets. The Java client would ask for a rebalance at once.
//
// Kafka Streams has only the first rule. Its leader assigns tasks by its own topology, and would
// give members of the other release tasks that they do not know, which ends them.

// StreamsAssignor is the name of Kafka Streams' assignor in a classic group.
const StreamsAssignor = "stream"

const resubscribedCause = "static member returned with other topics"

func rolloutKey(group string) coordinator.TimerKey {
	return coordinator.TimerKey{Kind: "rollout", A: group}
}

// topicsOf returns the topics that a member of a classic group subscribes to with the group's
// protocol. The result is nil if they are unknown, as in a group that is not one of consumers.
func (g *classic) topicsOf(mb *member) map[string]struct{} {
	topics := map[string]struct{}{}
	if !g.isConsumer() || g.protocol == nil || !subscribedTopics(mb.metadata(*g.protocol), topics) {
		return nil
	}
	return topics
}

// resubscribed reports whether a static member has returned with other topics than before. The rest
// of a subscription does not count: its user data and its owned partitions differ after any
// restart.
func (g *classic) resubscribed(mb *member, before map[string]struct{}) bool {
	now := g.topicsOf(mb)
	return before != nil && now != nil && !maps.Equal(before, now)
}

// topicsDiffer reports whether the members name different topics.
func (g *classic) topicsDiffer() bool {
	first := g.topicsOf(g.members[0])
	return slices.ContainsFunc(g.members[1:], func(mb *member) bool { return !maps.Equal(g.topicsOf(mb), first) })
}

// noteReturn is called for a static member that has returned to a stable group without a rebalance.
// before has the topics of its previous process.
func (m *Machine) noteReturn(tx *coordinator.Tx, g *classic, mb *member, before map[string]struct{}) {
	switch {
	case *g.protocol == StreamsAssignor:
		return
	case g.resubscribed(mb, before):
		mb.revokeDropped(before, g.topicsOf(mb))
		m.assignAdded(mb, m.unownedAdded(g, mb, before))
		// From now on, the group reads the new topics, as it will for a coordinator that loads it.
		m.naming(tx, g.id, g.joiningTopics())
		g.subscribed = g.subscriptions()
		m.awaitRollout(tx, g, mb.causes(resubscribedCause, ""))
	case g.rollout == nil || g.rollout.returned[*mb.instance]:
		return // a member in a crash loop must not put the rebalance off forever
	default:
		m.awaitRollout(tx, g, g.rollout.why)
	}
	g.rollout.returned[*mb.instance] = true
}

// revokeDropped takes the topics that a member no longer subscribes to out of its assignment.
func (mb *member) revokeDropped(before, now map[string]struct{}) {
	a := kmsg.NewConsumerMemberAssignment()
	if a.ReadFrom(mb.assignment) != nil {
		return
	}
	assigned := len(a.Topics)
	a.Topics = slices.DeleteFunc(a.Topics, func(t kmsg.ConsumerMemberAssignmentTopic) bool {
		_, had := before[t.Topic]
		_, has := now[t.Topic]
		return had && !has
	})
	if len(a.Topics) < assigned {
		mb.assignment = a.AppendTo(nil)
	}
}

// unownedAdded returns the existing topics that a member has added to its subscription, and of
// which no member may own a partition, sorted.
func (m *Machine) unownedAdded(g *classic, mb *member, before map[string]struct{}) []string {
	topics, owned := m.topics(), map[kafka.TopicID]bool{}
	for _, other := range g.members {
		for _, tp := range m.mayOwn(g, other) {
			owned[tp.Topic] = true
		}
	}
	return lists.Filter(slices.Sorted(maps.Keys(g.topicsOf(mb))), func(name string) bool {
		_, had := before[name]
		id, exists := topics.ID(name)
		return !had && exists && !owned[id]
	})
}

// assignAdded adds all partitions of the topics to a member's assignment.
func (m *Machine) assignAdded(mb *member, added []string) {
	a := kmsg.NewConsumerMemberAssignment()
	if len(added) == 0 || len(mb.assignment) > 0 && a.ReadFrom(mb.assignment) != nil {
		return
	}
	for _, name := range added {
		t := kmsg.ConsumerMemberAssignmentTopic{Topic: name}
		for p := range m.topics().Partitions(name) {
			t.Partitions = append(t.Partitions, p)
		}
		// An assignor may list a topic without partitions.
		named := func(o kmsg.ConsumerMemberAssignmentTopic) bool { return o.Topic == name }
		a.Topics = slices.DeleteFunc(a.Topics, named)
		a.Topics = append(a.Topics, t)
	}
	mb.assignment = a.AppendTo(nil)
}

// endsRollout reports whether the return of a static member makes a stable group rebalance at once.
// before has the topics of its previous process.
func (m *Machine) endsRollout(g *classic, mb *member, before map[string]struct{}) bool {
	if !g.resubscribed(mb, before) {
		return false
	}
	unknownAssignor := *g.protocol != StreamsAssignor && g.unfit() != ""
	return !g.topicsDiffer() || unknownAssignor && len(m.unownedAdded(g, mb, before)) > 0
}

// rollout is a rebalance that waits for further static members to return.
type rollout struct {
	why      Rebalance
	returned map[string]bool // by group.instance.id
}

// awaitRollout lets a stable group rebalance after the longest session timeout of its members.
func (m *Machine) awaitRollout(tx *coordinator.Tx, g *classic, why Rebalance) {
	if g.rollout == nil {
		g.rollout = &rollout{why: why, returned: map[string]bool{}}
	}
	var longest int32
	for _, mb := range g.members {
		longest = max(longest, mb.sessionTimeout)
	}
	tx.After(rolloutKey(g.id), millis(longest), func(tx *coordinator.Tx) {
		if m.classics[g.id] == g && g.rollout != nil {
			m.prepareRebalance(tx, g, g.rollout.why)
		}
	})
}

// endRollout is called when any rebalance begins, since that assigns the new topics.
func (g *classic) endRollout(tx *coordinator.Tx) {
	if g.rollout != nil {
		g.rollout = nil
		tx.Cancel(rolloutKey(g.id))
	}
}

// resumeRebalance is called for a loaded group whose record has no leader: it was in a rollout, or
// had just ceased to be a consumer group.
func (m *Machine) resumeRebalance(tx *coordinator.Tx, g *classic) {
	if len(g.static) > 0 && g.topicsDiffer() {
		m.awaitRollout(tx, g, Rebalance{Cause: resubscribedCause})
		return
	}
	m.prepareRebalance(tx, g, Rebalance{Cause: "group was a consumer group"})
}
