package group

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

// ShareHeartbeatRequest is a ShareGroupHeartbeat request with its client. The machine keeps
// references to the request's strings.
type ShareHeartbeatRequest struct {
	*kmsg.ShareGroupHeartbeatRequest
	ClientID   string
	ClientHost string // in Kafka's format: "/127.0.0.1"
	By         budget.Client
}

// shareMemberIDMax is the length of a UUID as text.
const shareMemberIDMax = 36

func (r *ShareHeartbeatRequest) validate() error {
	switch {
	case strings.TrimSpace(r.MemberID) == "" || javaLen(r.MemberID) > shareMemberIDMax:
		return kafka.ErrInvalidRequest.With("the member ID must have 1 to %d characters", shareMemberIDMax)
	case strings.TrimSpace(r.GroupID) == "":
		return kafka.ErrInvalidRequest.With("the group name is empty")
	case r.RackID != nil && strings.TrimSpace(*r.RackID) == "":
		return kafka.ErrInvalidRequest.With("the rack is empty; send null for none")
	case r.MemberEpoch == epochJoin && len(r.SubscribedTopicNames) == 0:
		return kafka.ErrInvalidRequest.With("a member that joins must subscribe to a topic")
	case r.MemberEpoch < epochLeave:
		return kafka.ErrInvalidRequest.With("invalid member epoch %d", r.MemberEpoch)
	}
	return nil
}

// ShareHeartbeat queues a ShareGroupHeartbeat.
func (s *Service) ShareHeartbeat(r *ShareHeartbeatRequest) *coordinator.Promise[*kmsg.ShareGroupHeartbeatResponse] {
	if err := r.validate(); err != nil {
		return coordinator.Failed[*kmsg.ShareGroupHeartbeatResponse](err)
	}
	return listing(s, r.GroupID, func(m *Machine, tx *coordinator.Tx) (*kmsg.ShareGroupHeartbeatResponse, error) {
		return m.ShareHeartbeat(tx, r)
	})
}

// ShareHeartbeat adds a member to a share group, extends its session and gives it its target
// assignment, or removes it.
func (m *Machine) ShareHeartbeat(tx *coordinator.Tx, r *ShareHeartbeatRequest) (*kmsg.ShareGroupHeartbeatResponse, error) {
	if err := m.admitHeartbeat(r.GroupID, r.MemberID, nil, r.MemberEpoch, r.By); err != nil {
		return nil, err
	}
	g, err := m.shareGroup(r.GroupID)
	if r.MemberEpoch == epochJoin && m.groupOf(r.GroupID) == nil {
		g, err = m.createShareGroup(r.GroupID), m.checkWithoutOffsets(r.GroupID)
	}
	if err != nil {
		return nil, err
	}
	limits := m.limits().Share(g.id)
	mb, err := g.memberFor(r, limits.MaxSize)
	if err != nil {
		return nil, err
	}
	resp := kmsg.NewPtrShareGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch = &r.MemberID, r.MemberEpoch
	if r.MemberEpoch == epochLeave {
		m.removeMembers(tx, g, []string{mb.id}, causeLeft, "")
		return resp, nil
	}
	if err := m.updateShareMember(tx, g, mb, r); err != nil {
		return nil, err
	}
	before, missed := mb.assigned, r.MemberEpoch != mb.epoch // the epochs differ if the last response was lost
	m.advanceShare(tx, g, mb)
	m.restartSession(tx, g, mb.id, limits.SessionTimeout)
	m.watchDemands(tx, g, limits.HeartbeatInterval/2)
	resp.MemberEpoch, resp.HeartbeatIntervalMillis = mb.epoch, int32(limits.HeartbeatInterval.Milliseconds())
	if r.SubscribedTopicNames != nil || missed || !before.Equal(mb.assigned) {
		resp.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{}
		for _, t := range mb.assigned {
			resp.Assignment.TopicPartitions = append(resp.Assignment.TopicPartitions,
				kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: t.Topic, Partitions: t.Partitions})
		}
	}
	return resp, nil
}

// memberFor returns the sender of a heartbeat. A new member is not in the group yet.
func (g *shareGroup) memberFor(r *ShareHeartbeatRequest, maxSize int) (*shareMember, error) {
	mb, err := g.member(r.MemberID)
	switch {
	case mb == nil && r.MemberEpoch != epochLeave && len(g.members) >= maxSize:
		return nil, kafka.ErrGroupMaxSizeReached.With("share group %s has its maximum of %d members (group.share.max.size)", g.id, maxSize)
	case mb == nil && r.MemberEpoch == epochJoin:
		return &shareMember{id: r.MemberID}, nil
	case mb == nil:
		return nil, err
	case r.MemberEpoch > epochJoin && r.MemberEpoch != mb.epoch && r.MemberEpoch != mb.previousEpoch:
		return nil, kafka.ErrFencedMemberEpoch.With("member %s has epoch %d, not %d, and must join again", mb.id, mb.epoch, r.MemberEpoch)
	}
	return mb, nil
}

// updateShareMember stores the fields of a heartbeat, and adds a new member and a new group.
func (m *Machine) updateShareMember(tx *coordinator.Tx, g *shareGroup, mb *shareMember, r *ShareHeartbeatRequest) error {
	next := *mb
	next.rack, next.clientID, next.clientHost = cmp.Or(r.RackID, mb.rack), r.ClientID, r.ClientHost
	if r.SubscribedTopicNames != nil {
		next.topics = lists.Set(r.SubscribedTopicNames)
	}
	resubscribed := !slices.Equal(mb.topics, next.topics)
	if !resubscribed && kafka.OrEmpty(mb.rack) == kafka.OrEmpty(next.rack) && mb.clientID == next.clientID && mb.clientHost == next.clientHost {
		return nil
	}
	rec := g.memberRecord(&next)
	if limit := m.limits().RecordMaxBytes; rec.Size() > limit {
		return kafka.ErrInvalidRequest.With("the subscription of member %s of group %s has %d bytes, the maximum is %d: "+
			"subscribe to fewer topics", mb.id, g.id, rec.Size(), limit)
	}
	if resubscribed {
		if err := m.admitShareTopics(g.id, next.topics, r.By); err != nil {
			return err
		}
	}
	cause := "member changed its subscription"
	if g.members[mb.id] == nil {
		cause = "member joined"
	}
	added := lists.Filter(next.topics, func(name string) bool { return resubscribed && !g.subscribesTo(name) })
	*mb, m.groups[g.id] = next, g
	g.setMember(mb.id, mb)
	if resubscribed {
		g.startEpoch(m, tx, g.causes(mb.id, cause))
		m.subscribeShare(tx, g, added)
	}
	tx.Append(rec)
	return nil
}

// subscribeShare is called for the topics that a share group has not subscribed to so far. None of
// their present partitions is new to it; see new_partitions.go. A topic that does not exist yet
// will be new, which the next coordinator can tell only if the log has a mark.
func (m *Machine) subscribeShare(tx *coordinator.Tx, g *shareGroup, names []string) {
	n, topics := &m.newPartitions, m.topics()
	for _, name := range names {
		m.addShareTopic(tx, g, topics, name, topics.Partitions(name))
		if topics.Partitions(name) == 0 && n.known != nil && n.mark == kafka.NoOffset {
			n.due = true
			m.commitPending(tx, "")
		}
	}
}

// addShareTopic makes a share group read a topic, if that exists. Its partitions from first on are
// new to the group, and start at offset 0.
func (m *Machine) addShareTopic(tx *coordinator.Tx, g *shareGroup, topics Topics, topic string, first int32) {
	for first < topics.Partitions(topic) && topics.Restored(topic, first) {
		first++
	}
	if id, ok := topics.ID(topic); ok {
		g.states.AddNewTopic(tx, id, first)
	}
}

func (mb *shareMember) client() string { return clientOf(mb.clientID, mb.clientHost) }

// startEpoch must be called before writing the change that causes the new epoch: if a failover
// keeps only the first records, the next coordinator must still compute a new target.
func (g *shareGroup) startEpoch(m *Machine, tx *coordinator.Tx, why Rebalance) {
	g.epoch++
	g.hash, g.stale = hashShared(g.input(m.topics()).Topics), false
	tx.Append(g.epochRecord())
	m.history.begin(tx, g.id, g.epoch, why)
}

// advanceShare computes a new target assignment if necessary, and gives the member its part.
func (m *Machine) advanceShare(tx *coordinator.Tx, g *shareGroup, mb *shareMember) {
	if g.stale && g.hash != hashShared(g.input(m.topics()).Topics) {
		g.startEpoch(m, tx, Rebalance{Cause: "topics changed"})
	}
	g.stale = false
	if g.epoch > g.targetEpoch {
		m.retargetShare(tx, g)
	}
	if mb.epoch != g.targetEpoch {
		mb.previousEpoch, mb.epoch, mb.assigned = mb.epoch, g.targetEpoch, mb.withHelps(m.topics())
		if len(mb.helps) > 0 && g.assignmentRecord(mb).Size() > m.limits().RecordMaxBytes {
			mb.assigned = mb.target
		}
		tx.Append(g.assignmentRecord(mb))
	}
}

func (m *Machine) retargetShare(tx *coordinator.Tx, g *shareGroup) {
	topics := m.topics()
	in, limit := g.input(topics), m.limits().RecordMaxBytes
	for _, t := range in.Topics {
		name, _ := topics.ByID(t.ID)
		m.addShareTopic(tx, g, topics, name, m.newPartitions.first(topics, name))
	}
	for i, target := range assign.Share(in) {
		mb := g.members[in.Members[i].ID]
		if size := g.assignmentRecord(&shareMember{id: mb.id, assigned: target}).Size(); size > limit {
			m.logger.Error("assignment is too large to store, keeping the previous one: increase max.message.bytes of __consumer_offsets",
				"group", g.id, "member", mb.id, "recordBytes", size, "recordBytesMax", limit)
		} else if !target.Equal(mb.target) {
			mb.target = target
			tx.Append(g.targetRecord(mb))
		}
	}
	g.targetEpoch = g.epoch
	tx.Append(g.targetEpochRecord())
	m.history.end(tx, g.id, g.epoch)
}

// input returns the assignor's input: the members, each with its subscribed topics that exist.
func (g *shareGroup) input(topics Topics) (in assign.Input) {
	names := map[kafka.TopicID]string{}
	var last []string
	var ids []kafka.TopicID
	for _, member := range g.order {
		mb := g.members[member]
		if !slices.Equal(mb.topics, last) {
			last, ids = mb.topics, nil
			for _, name := range mb.topics {
				if id, ok := topics.ID(name); ok {
					ids, names[id] = append(ids, id), name
				}
			}
			slices.SortFunc(ids, assign.Compare)
		}
		in.Members = append(in.Members, assign.Member{ID: member, Topics: ids, Target: mb.target})
	}
	for _, id := range slices.SortedFunc(maps.Keys(names), assign.Compare) {
		in.Topics = append(in.Topics, assign.Topic{ID: id, Partitions: int(topics.Partitions(names[id]))})
	}
	return in
}

func hashShared(topics []assign.Topic) int64 {
	h := fnv.New64a()
	for _, t := range topics {
		_, _ = h.Write(binary.BigEndian.AppendUint32(t.ID[:], uint32(t.Partitions)))
	}
	return int64(h.Sum64())
}
