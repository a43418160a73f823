package group

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

// View is the state of a group for the HTTP API, `chronik explain` and the metrics.
type View struct {
	Group      string
	Type       string // classic, consumer, share or streams
	State      string
	StateSince time.Time // zero if unknown
	Epoch      int32     // generation or group epoch
	Protocol   string    // the protocol of a classic group, or the assignor
	Members    []MemberView
	Offsets    []OffsetView // sorted by topic and partition
	Shares     []ShareView  // only for a share group; sorted by topic and partition
	History    []Rebalance  // oldest first
	WaitsFor   []string     // the events that the group waits for, as phrases
	// Pending lists, by producer, the partitions (as TOPIC/PARTITION) whose offsets are in an open
	// transaction.
	Pending map[kafka.ProducerID][]string
	Signs   Signs // only from Service.View, and in part from Service.ViewsOf
	// HadMembers is true if consumers have joined the group, now or earlier. Only such a group
	// reads the partitions that are added to its topics from offset 0.
	HadMembers bool
	Running    Running    `json:"-"` // why the group runs although it is paused
	LastMoves  []LastMove `json:"-"` // only from Machine.View

	revoked []string // the topics of the partitions that members must revoke
	unfit   []string // the topology's topics, which WaitsFor[0] of a streams group may name
}

// MemberView is a member of a View.
type MemberView struct {
	ID       string
	Instance string // group.instance.id, "" for none
	Client   string
	Host     string
	Epoch    int32          // member epoch or generation
	Assigned map[string]int // number of partitions by topic; nil if unknown
	// Partitions are the assigned partitions by topic, sorted; nil if unknown.
	Partitions map[string][]int32
	Waits      string // the request or action that the group expects from this member
}

// OffsetView is a committed offset of a View.
type OffsetView struct {
	Topic     string
	TopicID   kafka.TopicID // zero if the commit does not name it
	Partition int32
	Offset    kafka.Offset
	Committed time.Time
	Moved     time.Time `json:"-"` // when Offset last changed, as in Signs; only from Service.ViewsOf
	Metadata  string    // the text that the client committed with the offset
	Linked    bool      // copied from the source of a link, not committed by a client here
	Followed  bool      // copied from a followed cluster; see Commit.Followed
	Marked    bool      // the coordinator has stored it by itself, and nobody has committed there since
	// Decision identifies the transaction that committed the offset, for backups. It is zero for
	// other commits, and if backups do not need it. If it is set, Before is the last value
	// committed without a Decision; nil if there is none.
	Decision record.Decision
	Before   *OffsetView
}

// View returns the state of a group; ok is false if the group does not exist.
func (m *Machine) View(id string, now time.Time) (v View, ok bool) {
	g := m.groupOf(id)
	if g == nil {
		return View{}, false
	}
	v = g.view(m, now)
	m.viewOffsets(&v)
	v.History, v.Pending = m.history.of(id), m.txns.pendingOf(&id)[id]
	v.Running = m.running(id)
	v.LastMoves = m.lastMovesOf(id)
	return v, true
}

// pendingOf returns the partitions whose offsets are in open transactions (View.Pending), by group
// ID: for the group named by only, or for all if only is nil.
func (t *transactions) pendingOf(only *string) map[string]map[kafka.ProducerID][]string {
	all := map[string]map[kafka.ProducerID][]string{}
	for id, p := range t.producers {
		for at := range p.offsets {
			if only != nil && at.group != *only {
				continue
			}
			if all[at.group] == nil {
				all[at.group] = map[kafka.ProducerID][]string{}
			}
			all[at.group][id] = append(all[at.group][id], fmt.Sprintf("%s/%d", at.topic, at.partition))
		}
	}
	for _, byProducer := range all {
		for _, partitions := range byProducer {
			slices.Sort(partitions)
		}
	}
	return all
}

// Views returns the state of all groups, sorted by ID, without History and WaitsFor. Members have
// only their assignments filled in; members of share groups have none.
func (m *Machine) Views() []View { return m.viewsOf(m.groupIDs()) }

// viewsOf is like Views for the given groups. The View of an unknown group is zero.
func (m *Machine) viewsOf(ids []string) []View {
	pending := m.txns.pendingOf(nil)
	all := slices.Grow([]View(nil), len(ids))
	for _, id := range ids {
		if m.groupOf(id) == nil {
			all = append(all, View{})
			continue
		}
		s := m.groupOf(id).summary()
		v := View{Group: id, Type: s.groupType, State: s.state, Pending: pending[id], Running: m.running(id)}
		switch g := m.groupOf(id).(type) {
		case *classic:
			v.Epoch, v.Protocol, v.Members = g.generation, kafka.OrEmpty(g.protocol), make([]MemberView, s.members)
			for i, mb := range g.members {
				v.Members[i].Partitions = assignedPartitions(m.describedAssignment(g, mb))
			}
		case *shareGroup:
			v.Epoch, v.Protocol, v.Members = g.epoch, assign.ShareName, make([]MemberView, s.members)
		default:
			full := g.view(m, time.Time{})
			v.Epoch, v.Protocol, v.Members = full.Epoch, full.Protocol, full.Members
		}
		m.viewOffsets(&v)
		all = append(all, v)
	}
	return all
}

func (m *Machine) viewOffsets(v *View) {
	g := m.classics[v.Group]
	v.HadMembers = g == nil || g.isConsumer()
	v.Shares = slices.DeleteFunc(m.ShareOffsets(v.Group), func(s ShareView) bool { return s.State.End < 0 })
	if o := m.offsets[v.Group]; o != nil {
		v.Offsets = make([]OffsetView, 0, o.count)
	}
	for topic, c := range m.offsets[v.Group].all() {
		v.Offsets = append(v.Offsets, c.view(topic))
	}
}

func (g *classic) view(m *Machine, now time.Time) View {
	v := View{Group: g.id, Type: classicType, State: g.state.String(), Epoch: g.generation, Protocol: kafka.OrEmpty(g.protocol)}
	if g.stateSince > 0 {
		v.StateSince = time.UnixMilli(g.stateSince)
	}
	var absent, unsynced []string
	for _, mb := range g.members {
		row := MemberView{ID: mb.id, Instance: kafka.OrEmpty(mb.instance), Client: mb.clientID, Host: mb.clientHost,
			Epoch: g.generation}
		row.assign(assignedPartitions(m.describedAssignment(g, mb)))
		_, pending := g.pendingSync[mb.id]
		switch {
		case g.state == PreparingRebalance && mb.join == nil:
			row.Waits = "its JoinGroup"
			absent = append(absent, row.name())
		case g.state == CompletingRebalance && mb.id == g.leader:
			row.Waits = "the assignment, which it makes as the group's leader"
			unsynced = append(unsynced, row.name()+" (the leader, which makes the assignment)")
		case g.state == CompletingRebalance && pending && mb.sync == nil:
			row.Waits = "its SyncGroup"
		case g.state == Stable && m.isHolder(g, mb):
			row.Waits = "to hand back its partitions"
			v.WaitsFor = append(v.WaitsFor, row.name()+": "+row.Waits)
		}
		v.Members = append(v.Members, row)
	}
	left := time.Duration(g.rebalanceTimeout())*time.Millisecond - now.Sub(v.StateSince)
	within := fmt.Sprintf("for another %v at most (the longest rebalance timeout of its members)", max(left, 0).Round(time.Second))
	switch {
	case len(absent) > 0:
		v.WaitsFor = append(v.WaitsFor, fmt.Sprintf("%s to join again, %s", strings.Join(absent, ", "), within))
	case g.state == PreparingRebalance && len(g.pendingJoin) > 0:
		v.WaitsFor = append(v.WaitsFor, fmt.Sprintf("%d clients that were given a member ID to join with it", len(g.pendingJoin)))
	case g.state == PreparingRebalance:
		v.WaitsFor = append(v.WaitsFor, "more members of a new group (group.initial.rebalance.delay.ms)")
	case len(unsynced) > 0:
		v.WaitsFor = append(v.WaitsFor, fmt.Sprintf("the assignment of %s, %s", unsynced[0], within))
	}
	return v
}

func (mb *MemberView) name() string {
	return cmp.Or(mb.Instance, mb.ID)
}

// assign sets the member's partitions, which it sorts.
func (mb *MemberView) assign(partitions map[string][]int32) {
	if partitions == nil {
		return
	}
	mb.Partitions, mb.Assigned = partitions, make(map[string]int, len(partitions))
	for topic, list := range partitions {
		slices.Sort(list)
		mb.Assigned[topic] = len(list)
	}
}

// assignedPartitions returns the partitions in a consumer's assignment by topic; nil if the
// assignment is invalid.
func assignedPartitions(assignment []byte) map[string][]int32 {
	if len(assignment) == 0 {
		return nil
	}
	a := kmsg.NewConsumerMemberAssignment()
	if a.ReadFrom(assignment) != nil {
		return nil
	}
	partitions := make(map[string][]int32, len(a.Topics))
	for _, t := range a.Topics {
		partitions[t.Topic] = append(partitions[t.Topic], t.Partitions...)
	}
	return partitions
}

// View returns the state of a group; ok is false if the group does not exist. View fails if this
// node does not coordinate the group.
func (s *Service) View(ctx context.Context, group string) (v View, ok bool, err error) {
	v, err = answering(s, group, func(m *Machine, tx *coordinator.Tx) (View, error) {
		v, ok := m.View(group, tx.Now)
		if ok {
			v.Signs = m.observe(tx, &v)
		}
		return v, nil
	}).Wait(ctx)
	return v, v.Type != "", err
}

// ShardViews returns the groups that this node coordinates, and the partitions of
// __consumer_offsets that have responded. It omits the groups of those that move during the call.
func (s *Service) ShardViews(ctx context.Context) (all []View, responded map[int32]bool) {
	led := s.runtime.Led()
	promises := make([]*coordinator.Promise[[]View], len(led))
	for i, partition := range led {
		promises[i] = coordinator.Read(s.runtime, partition, (*Machine).Views)
	}
	responded = map[int32]bool{}
	var shards [][]View
	for i, p := range promises {
		if rows, err := p.Wait(ctx); err == nil {
			shards = append(shards, rows)
			responded[led[i]] = true
		}
	}
	return slices.Concat(shards...), responded
}

func (g *consumerGroup) view(m *Machine, _ time.Time) View {
	topics := m.topics()
	v := View{Group: g.id, Type: consumerType, State: g.state(), Epoch: g.epoch, Protocol: m.assignorOf(g)}
	for _, id := range g.order {
		mb := g.members[id]
		row := MemberView{ID: id, Instance: kafka.OrEmpty(mb.instance), Client: mb.clientID, Host: mb.clientHost,
			Epoch: mb.epoch}
		partitions := map[string][]int32{}
		for i := range mb.assigned {
			partitions[topicName(topics, mb.assigned[i].topic)] = slices.Clone(mb.assigned[i].partitions)
		}
		row.assign(partitions)
		row.Waits = g.awaited(mb, topics)
		for i := range mb.pending {
			v.revoked = append(v.revoked, topicName(topics, mb.pending[i].topic))
		}
		if row.Waits != "" {
			v.WaitsFor = append(v.WaitsFor, row.name()+": "+row.Waits)
		}
		v.Members = append(v.Members, row)
	}
	if g.epoch > g.targetEpoch && len(g.members) > 0 {
		v.WaitsFor = append(v.WaitsFor, fmt.Sprintf("the next heartbeat of a member, with which the target assignment of epoch %d is computed", g.epoch))
	}
	return v
}

// awaited describes why the group is waiting for a member.
func (g *consumerGroup) awaited(mb *consumerMember, topics Topics) string {
	switch {
	case mb.away():
		return "its return (a static member that has left temporarily)"
	case mb.state == memberUnrevoked:
		return toRevoke + partitionNames(mb.pending, topics)
	case mb.classic != nil && (mb.epoch < g.epoch || mb.state == memberUnreleased && !g.waits(mb)):
		return "its JoinGroup"
	case !mb.reconciledTo(g.targetEpoch):
		return "its heartbeat"
	}
	return ""
}

// namesMax is the maximum number of partitions or tasks that one text in View.WaitsFor lists.
const namesMax = 10

func partitionNames(h epochAssignment, topics Topics) string {
	var names []string
	for tp := range h.all {
		if len(names) == namesMax {
			return fmt.Sprintf("%s and %d more partitions", strings.Join(names, ", "), h.partitions().Len()-namesMax)
		}
		names = append(names, fmt.Sprintf("%s-%d", topicName(topics, tp.Topic), tp.Partition))
	}
	return strings.Join(names, ", ")
}

func topicName(topics Topics, id kafka.TopicID) string {
	if name, ok := topics.ByID(id); ok {
		return name
	}
	return "a deleted topic (" + id.String() + ")"
}

// toRevoke precedes the partitions in the text of View.WaitsFor for a member that must revoke them.
const toRevoke = "to revoke "

// KeepTopics removes from the view the topics for which keep returns false. If it removes any, it
// also clears the free texts that could name them.
func (v *View) KeepTopics(keep func(topic string) bool) {
	removed := false
	remove := func(topic string) bool {
		other := !keep(topic)
		removed = removed || other
		return other
	}
	v.Offsets = slices.DeleteFunc(v.Offsets, func(o OffsetView) bool { return remove(o.Topic) })
	v.Shares = slices.DeleteFunc(v.Shares, func(s ShareView) bool { return remove(s.Topic) })
	v.Signs.Subscribed = slices.DeleteFunc(v.Signs.Subscribed, remove)
	for producer, partitions := range v.Pending {
		v.Pending[producer] = slices.DeleteFunc(partitions, func(name string) bool {
			topic, _, _ := strings.Cut(name, "/")
			return remove(topic)
		})
		if len(v.Pending[producer]) == 0 {
			delete(v.Pending, producer)
		}
	}
	for i := range v.Members {
		m := &v.Members[i]
		maps.DeleteFunc(m.Assigned, func(topic string, _ int) bool { return remove(topic) })
		maps.DeleteFunc(m.Partitions, func(topic string, _ []int32) bool { return remove(topic) })
	}
	if slices.ContainsFunc(v.revoked, remove) {
		for i := range v.Members {
			v.Members[i].Waits = withoutPartitions(v.Members[i].Waits)
		}
		for i, sentence := range v.WaitsFor {
			v.WaitsFor[i] = withoutPartitions(sentence)
		}
	}
	if slices.ContainsFunc(v.unfit, remove) {
		v.WaitsFor[0] = fittingTopics
	}
	if removed {
		for i := range v.History {
			v.History[i].Reason = ""
		}
	}
}

func withoutPartitions(sentence string) string {
	if at := strings.LastIndex(sentence, toRevoke); at >= 0 {
		return sentence[:at] + toRevoke + "partitions"
	}
	return sentence
}
