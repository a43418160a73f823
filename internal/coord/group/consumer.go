package group

import (
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/group/assign"
)

// memberState is the progress of a member towards its target assignment. The numbers are stored in
// the log.
type memberState int8

const (
	memberStable     memberState = 0
	memberUnrevoked  memberState = 1 // the member must revoke partitions and has not yet confirmed
	memberUnreleased memberState = 2 // the member waits for other members to revoke partitions
	memberUnknown    memberState = 127
)

// consumerGroup is a group of the consumer protocol (KIP-848). During a migration it also has
// members of the classic protocol.
// A member reaches a target once it has given up all other partitions.
type consumerGroup struct {
	memberTable[*consumerMember]       // the members are immutable
	hash                         int64 // hash of the subscribed topics' metadata in this epoch
	// partitionsHash is like the field hash, but ignores racks. It is not stored: 0 after a load,
	// until the subscriptions are resolved.
	partitionsHash int64
	legacy         bool // the log has a record of kind partitionMetadataKind

	static  map[string]string // group.instance.id -> member ID
	targets map[string]assign.Assignment
	regexes map[string]resolvedRegex
	// owners maps each partition to the member that is assigned the partition or has not yet
	// revoked it; nil during a replay.
	owners map[kafka.TopicPartition]string

	// unstorable has the members whose target assignments are too large for a record, with the
	// sizes. Such a member is removed at its next heartbeat.
	unstorable map[string]int

	permissions Permissions // limit which topics the regular expressions match; unknown after a replay
}

// consumerMember is a member of a consumer group. It is immutable.
type consumerMember struct {
	id               string
	instance         *string
	rack             *string
	clientID         string
	clientHost       string
	topics           []string // subscribed by name, sorted, without duplicates
	regex            string   // regular expression of the subscription; "" for none
	rebalanceTimeout int32    // milliseconds; -1 if unknown
	assignor         *string
	classic          *classicMember // nil for members of the consumer protocol

	epoch         int32
	previousEpoch int32
	state         memberState
	assigned      epochAssignment
	pending       epochAssignment // partitions that the member must revoke
}

// classicMember has the fields of members that use the classic protocol.
type classicMember struct {
	sessionTimeout int32 // milliseconds
	protocols      []protocol
}

func newConsumerGroup(id string) *consumerGroup {
	g := &consumerGroup{
		static: map[string]string{}, targets: map[string]assign.Assignment{},
		regexes: map[string]resolvedRegex{}, owners: map[kafka.TopicPartition]string{},
	}
	g.init(id, &consumerKinds)
	return g
}

// put adds a member or replaces the member with the same ID.
func (g *consumerGroup) put(mb *consumerMember) {
	old := g.members[mb.id]
	if old != nil && old.instance != nil && g.static[*old.instance] == mb.id {
		delete(g.static, *old.instance)
	}
	if mb.instance != nil {
		g.static[*mb.instance] = mb.id
	}
	if old == nil || !old.sameAssignment(mb) {
		g.release(old)
		g.own(mb)
	}
	g.setMember(mb.id, mb)
}

// remove removes a member with its partitions and its target assignment.
func (g *consumerGroup) remove(id string) {
	mb := g.members[id]
	if mb == nil {
		return
	}
	g.release(mb)
	g.deleteMember(id)
	if mb.instance != nil && g.static[*mb.instance] == id {
		delete(g.static, *mb.instance)
	}
	delete(g.targets, id)
}

func (g *consumerGroup) release(mb *consumerMember) {
	if mb == nil || g.owners == nil {
		return
	}
	for _, h := range [...]epochAssignment{mb.assigned, mb.pending} {
		for tp := range h.all {
			if g.owners[tp] == mb.id {
				delete(g.owners, tp)
			}
		}
	}
}

func (g *consumerGroup) own(mb *consumerMember) {
	if g.owners == nil {
		return
	}
	for _, h := range [...]epochAssignment{mb.assigned, mb.pending} {
		for tp := range h.all {
			g.owners[tp] = mb.id
		}
	}
}

// indexOwners sets owners after a replay. During the replay a partition may have two owners,
// because compaction removes records in between. indexOwners returns the partitions that still have
// two owners, which means that the log is invalid.
func (g *consumerGroup) indexOwners() []kafka.TopicPartition {
	var twice []kafka.TopicPartition
	g.owners = map[kafka.TopicPartition]string{}
	for _, id := range g.order {
		for _, h := range [...]epochAssignment{g.members[id].assigned, g.members[id].pending} {
			for tp := range h.all {
				if o, taken := g.owners[tp]; taken && o != id {
					twice = append(twice, tp)
				}
				g.owners[tp] = id
			}
		}
	}
	return twice
}

// free reports whether no other member has the partition.
func (g *consumerGroup) free(tp kafka.TopicPartition, member string) bool {
	o, taken := g.owners[tp]
	return !taken || o == member
}

// reconciledTo reports whether the member has exactly its part of the target assignment of the
// epoch.
func (mb *consumerMember) reconciledTo(targetEpoch int32) bool {
	return mb.state == memberStable && mb.epoch == targetEpoch
}

// away reports whether mb is a static member that has left temporarily.
func (mb *consumerMember) away() bool { return mb.epoch == epochStaticLeave }

// The states of a consumer group in Kafka's APIs.
const (
	stateEmpty       = "Empty"
	stateAssigning   = "Assigning"
	stateReconciling = "Reconciling"
	stateStable      = "Stable"
)

func (g *consumerGroup) state() string {
	switch {
	case len(g.members) == 0:
		return stateEmpty
	case g.epoch > g.targetEpoch:
		return stateAssigning
	}
	for _, mb := range g.members { // map order does not matter here
		if !mb.reconciledTo(g.targetEpoch) {
			return stateReconciling
		}
	}
	return stateStable
}

func (g *consumerGroup) summary() summary {
	return summary{consumerType, consumerProtocol, g.state(), len(g.members)}
}

func (g *consumerGroup) topicsChanged(names []string) {
	g.stale = g.stale || names == nil || len(g.regexes) > 0 || slices.ContainsFunc(names, g.subscribesTo)
}

// settled reports whether all members, except absent static members, have their target assignment.
func (g *consumerGroup) settled() bool {
	if g.epoch > g.targetEpoch {
		return false
	}
	for _, mb := range g.members { // map order does not matter here
		if !mb.away() && !mb.reconciledTo(g.targetEpoch) {
			return false
		}
	}
	return true
}

// assignorOf returns the assignor that most members request, in a tie the first by name, or the
// default if no member requests an assignor.
func (m *Machine) assignorOf(g *consumerGroup) string {
	votes := map[string]int{}
	for _, mb := range g.members { // map order does not matter here
		if mb.assignor != nil {
			votes[*mb.assignor]++
		}
	}
	best := m.limits().Consumer(g.id).Assignors[0]
	for _, name := range slices.Sorted(maps.Keys(votes)) {
		if votes[name] > votes[best] || votes[best] == 0 {
			best = name
		}
	}
	return best
}

// subscribesTo reports whether any member subscribes to the topic.
func (g *consumerGroup) subscribesTo(topic string) bool {
	for _, r := range g.regexes { // map order does not matter here
		if _, ok := slices.BinarySearch(r.topics, topic); ok {
			return true
		}
	}
	for _, mb := range g.members { // map order does not matter here
		if _, ok := slices.BinarySearch(mb.topics, topic); ok {
			return true
		}
	}
	return false
}

// classicMembers returns the number of members that use the classic protocol.
func (g *consumerGroup) classicMembers() int {
	n := 0
	for _, mb := range g.members { // map order does not matter here
		if mb.classic != nil {
			n++
		}
	}
	return n
}

// internAmong is the number of members whose subscriptions internTopics compares.
const internAmong = 4

// internTopics returns another member's slice of the same topics, if there is one, to save memory:
// members of one application usually have equal subscriptions, which can be long.
func (g *consumerGroup) internTopics(topics []string) []string {
	for _, id := range g.order[:min(len(g.order), internAmong)] {
		if mb := g.members[id]; slices.Equal(mb.topics, topics) {
			return mb.topics
		}
	}
	return topics
}
