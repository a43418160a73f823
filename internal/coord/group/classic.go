package group

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/cursor"
	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
)

// State is the state of a classic group.
type State int8

// The states. Their names are part of the Kafka protocol.
const (
	Empty State = iota
	PreparingRebalance
	CompletingRebalance
	Stable
	Dead // only in answers about groups that do not exist
)

func (s State) String() string {
	return [...]string{"Empty", "PreparingRebalance", "CompletingRebalance", "Stable", "Dead"}[s]
}

// from lists, for each state, the states from which a group can enter that state.
var from = map[State][]State{
	Empty:               {PreparingRebalance},
	PreparingRebalance:  {Stable, CompletingRebalance, Empty},
	CompletingRebalance: {PreparingRebalance},
	Stable:              {CompletingRebalance},
}

// consumerProtocol is the protocol type of consumers. Their subscriptions are the only member
// metadata that the coordinator can parse.
const consumerProtocol = "consumer"

// classic is a group of the classic protocol. A group that only has offsets has no members and no
// protocol type. Its maps are nil until it has members, which keeps abandoned groups small.
type classic struct {
	id           string
	state        State
	previous     State
	generation   int32
	stateSince   int64 // when the state last changed, in milliseconds; -1 if unknown
	protocolType string
	protocol     *string // the protocol chosen for this generation
	lastProtocol *string // that of the last generation with members, once it is over; not stored
	leader       string  // member ID; "" for none

	members []*member // in the order in which they joined
	byID    map[string]*member
	static  map[string]string // group.instance.id -> member ID
	// pendingJoin has the clients that received a member ID and must join again with it (KIP-394).
	pendingJoin   map[string]struct{}
	pendingSync   map[string]struct{} // members that must still send SyncGroup
	supported     map[string]int      // protocol -> number of members that support it
	metadataBytes int64               // the size of the members' protocols
	awaiting      int                 // members with a waiting JoinGroup
	newMember     bool                // a member joined since the last extension of the initial delay

	subscribed     map[string]struct{} // topics of all members; nil if unknown
	grown          map[string]struct{} // topics with partitions that may be unassigned; see rejoinLater
	rollout        *rollout            // nil unless a rebalance waits for static members; see resubscribe.go
	implied        bool                // the group has offsets, but no record of its own
	needsRebalance bool                // the group must rebalance after loading; see Machine.resumeRebalance

	// oldest is the earliest generation that members may use while they catch up with withheld
	// partitions (withhold.go); 0 if only the current one is valid.
	oldest int32
}

func newClassic(id string, now int64) *classic {
	return &classic{id: id, state: Empty, previous: Dead, stateSince: now}
}

func (g *classic) transition(to State, now int64) {
	if !slices.Contains(from[to], g.state) {
		invariant.Report("group %s changes from %v to %v", g.id, g.state, to)
	}
	g.previous, g.state, g.stateSince = g.state, to, now
}

func (g *classic) summary() summary {
	return summary{classicType, g.protocolType, g.state.String(), len(g.members)}
}

func (g *classic) isConsumer() bool { return g.protocolType == consumerProtocol }

// member is a member of a classic group.
type member struct {
	id               string
	instance         *string // group.instance.id of a static member (KIP-345)
	clientID         string
	clientHost       string
	rebalanceTimeout int32 // milliseconds
	sessionTimeout   int32 // milliseconds
	protocolType     string
	protocols        []protocol   // in order of preference
	assignment       []byte       // from the leader, including withheld partitions
	generation       int32        // in which the member last got its assignment; 0 if unknown
	confirmed        bool         // it has sent a heartbeat since, and so has applied that assignment
	join             *JoinPromise // a JoinGroup that waits for the other members
	sync             *SyncPromise // a SyncGroup that waits for the leader's assignment
	isNew            bool         // no JoinGroup was answered: the client does not know its member ID and cannot send heartbeats
}

type protocol struct {
	name     string
	metadata []byte
}

// copyProtocols copies the protocols out of the request's frame. It ignores repeated names.
func copyProtocols(in []kmsg.JoinGroupRequestProtocol) []protocol {
	out, seen := make([]protocol, 0, len(in)), make(map[string]struct{}, len(in))
	for i := range in {
		if _, twice := seen[in[i].Name]; !twice {
			seen[in[i].Name] = struct{}{}
			out = append(out, protocol{in[i].Name, bytes.Clone(in[i].Metadata)})
		}
	}
	return out
}

func (mb *member) metadata(protocol string) []byte {
	for i := range mb.protocols {
		if mb.protocols[i].name == protocol {
			return mb.protocols[i].metadata
		}
	}
	return nil
}

func (mb *member) matches(protocols []protocol) bool {
	return slices.EqualFunc(mb.protocols, protocols, func(a, b protocol) bool {
		return a.name == b.name && bytes.Equal(a.metadata, b.metadata)
	})
}

// heartbeatSatisfied reports whether the session must not expire because a request of the member
// waits for an answer.
func (mb *member) heartbeatSatisfied() bool { return !mb.isNew && (mb.join != nil || mb.sync != nil) }

func (g *classic) add(mb *member) {
	if mb.instance != nil {
		put(&g.static, *mb.instance, mb.id)
	}
	if len(g.members) == 0 {
		g.protocolType = mb.protocolType
	}
	g.leader = cmp.Or(g.leader, mb.id)
	g.members = append(g.members, mb)
	put(&g.byID, mb.id, mb)
	g.countProtocols(mb, 1)
	if mb.join != nil {
		g.awaiting++
	}
	delete(g.pendingJoin, mb.id)
}

// remove removes a member or a pending member that has no waiting requests; see Machine.drop.
func (g *classic) remove(id string) {
	if mb := g.byID[id]; mb != nil {
		delete(g.byID, id)
		g.members = slices.DeleteFunc(g.members, func(o *member) bool { return o == mb })
		g.countProtocols(mb, -1)
		if mb.instance != nil {
			delete(g.static, *mb.instance)
		}
	}
	if g.leader == id {
		g.electFirst()
	}
	delete(g.pendingJoin, id)
	delete(g.pendingSync, id)
}

// electFirst makes the earliest member the leader, if there is one.
func (g *classic) electFirst() {
	g.leader = ""
	if len(g.members) > 0 {
		g.leader = g.members[0].id
	}
}

func (g *classic) countProtocols(mb *member, by int) {
	for i := range mb.protocols {
		name := mb.protocols[i].name
		g.metadataBytes += int64(by * len(mb.protocols[i].metadata))
		put(&g.supported, name, g.supported[name]+by)
		if g.supported[name] == 0 {
			delete(g.supported, name)
		}
	}
}

func (g *classic) allJoined() bool { return len(g.members) == g.awaiting && len(g.pendingJoin) == 0 }

// electJoined ensures that the leader takes part in the next generation. It returns false if no
// member has joined.
func (g *classic) electJoined() bool {
	if g.leader == "" {
		return false
	}
	if mb := g.byID[g.leader]; mb != nil && mb.join != nil {
		return true
	}
	for _, mb := range g.members {
		if mb.join != nil {
			g.leader = mb.id
			return true
		}
	}
	return false
}

// rebalanceTimeout returns the longest rebalance timeout of the members, in milliseconds.
func (g *classic) rebalanceTimeout() int32 {
	var longest int32
	for _, mb := range g.members {
		longest = max(longest, mb.rebalanceTimeout)
	}
	return longest
}

// validate checks that a request comes from a current member, and not from a static member that
// another process has replaced (KIP-345).
func (g *classic) validate(memberID string, instance *string) *kafka.Error {
	if instance != nil {
		current, ok := g.static[*instance]
		if !ok {
			return kafka.ErrUnknownMemberID.With("group %s has no member with group.instance.id %s", g.id, *instance)
		}
		if current != memberID {
			return kafka.ErrFencedInstanceID.With("group.instance.id %s of group %s was taken over by a newer member", *instance, g.id)
		}
	}
	if g.byID[memberID] == nil {
		return kafka.ErrUnknownMemberID.With("group %s has no member %s", g.id, memberID)
	}
	return nil
}

// supports reports whether a member with this protocol type and these protocols can join.
func (g *classic) supports(protocolType string, protocols []protocol) bool {
	if g.state == Empty {
		return protocolType != "" && len(protocols) > 0
	}
	return g.protocolType == protocolType && slices.ContainsFunc(protocols, func(p protocol) bool {
		return g.supported[p.name] == len(g.members)
	})
}

// selectProtocol returns the protocol that all members support and most members prefer. In a tie,
// the vote of the earliest member counts.
func (g *classic) selectProtocol() string {
	votes := map[string]int{}
	best := ""
	for _, mb := range g.members {
		for i := range mb.protocols {
			if name := mb.protocols[i].name; g.supported[name] == len(g.members) {
				votes[name]++
				break
			}
		}
	}
	for _, mb := range g.members {
		for i := range mb.protocols {
			if name := mb.protocols[i].name; votes[name] > votes[best] {
				best = name
			}
		}
	}
	return best
}

// nextGeneration starts a generation with the current members.
func (g *classic) nextGeneration(now int64) {
	g.generation++
	g.oldest = 0
	g.assertGeneration()
	clear(g.pendingSync)
	if len(g.members) == 0 {
		g.lastProtocol = cmp.Or(g.protocol, g.lastProtocol)
		g.protocol = nil
		g.subscribed = g.subscriptions()
		g.transition(Empty, now)
		return
	}
	chosen := g.selectProtocol()
	g.protocol = &chosen
	g.subscribed = g.subscriptions()
	g.transition(CompletingRebalance, now)
}

// unsubscribed is the subscription of all empty groups. It must not be changed.
var unsubscribed = map[string]struct{}{}

// subscriptions returns the topics that the members subscribe to; nil if unknown.
func (g *classic) subscriptions() map[string]struct{} {
	if !g.isConsumer() {
		return nil
	}
	if len(g.members) == 0 {
		return unsubscribed
	}
	topics := map[string]struct{}{}
	if g.protocol == nil {
		return nil
	}
	for _, mb := range g.members {
		if !subscribedTopics(mb.metadata(*g.protocol), topics) {
			return nil
		}
	}
	return topics
}

// joiningTopics returns the subscribed topics that are new to the group.
func (g *classic) joiningTopics() []string {
	if !g.isConsumer() {
		return nil
	}
	topics := map[string]struct{}{}
	for _, mb := range g.members {
		for i := range mb.protocols {
			subscribedTopics(mb.protocols[i].metadata, topics)
		}
	}
	maps.DeleteFunc(topics, func(topic string, _ struct{}) bool { _, old := g.subscribed[topic]; return old })
	return slices.Sorted(maps.Keys(topics))
}

// subscribesTo reports whether a member subscribes to the topic, or might do so.
func (g *classic) subscribesTo(topic string) bool {
	if g.subscribed == nil {
		return g.isConsumer()
	}
	_, ok := g.subscribed[topic]
	return ok
}

// subscribedTopics adds the topics of a consumer's subscription. It reads the fields of version 0
// (version and topics), which later versions start with.
func subscribedTopics(subscription []byte, into map[string]struct{}) bool {
	c := cursor.BigEndian(subscription)
	c.Skip(2)
	for range c.Count(uint64(c.Uint32()), 2) {
		topic := c.Bytes(int(c.Int16()))
		if c.Err() != nil {
			break
		}
		into[string(topic)] = struct{}{}
	}
	return c.Err() == nil
}
