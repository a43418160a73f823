package sim

import (
	"cmp"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/lists"
	"chronik/internal/testing/sim/grouplog"
)

// classicMember uses JoinGroup, SyncGroup and Heartbeat. The leader computes a range assignment;
// members release all partitions before they rejoin.
type classicMember struct {
	*membership
}

func (m *classicMember) interval() time.Duration { return memberHeartbeat }

// refusesStale implements protocol. If the group uses KIP-848, commits under an earlier generation
// are valid for partitions that the member has owned since (KIP-1251).
func (m *classicMember) refusesStale(partition int32) bool {
	return m.group.kind == classicGroup || !slices.Contains(m.owned, partition)
}

const assignorName = "range"

// join takes part in a generation: JoinGroup, SyncGroup and OffsetFetch.
func (m *classicMember) join() bool {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.MemberID, req.InstanceID, req.ProtocolType = 9, m.group.name, m.id, m.instanceID(), "consumer"
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = int32(memberSession.Milliseconds()), int32(memberRebalance.Milliseconds())
	subscription := kmsg.NewConsumerMemberMetadata()
	subscription.Topics = []string{topic}
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name, p.Metadata = assignorName, subscription.AppendTo(nil)
	req.Protocols = append(req.Protocols, p)
	resp, err := m.callCoordinator(req, memberRebalance+callLimit)
	if err != nil {
		return false
	}
	joined := resp.(*kmsg.JoinGroupResponse)
	switch joined.ErrorCode {
	case 0:
		m.id = joined.MemberID
		return m.sync(joined)
	case 79: // MEMBER_ID_REQUIRED
		m.id = joined.MemberID
	default:
		m.handle("JoinGroup", joined.ErrorCode)
	}
	return false
}

func (m *classicMember) sync(joined *kmsg.JoinGroupResponse) bool {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Version, req.Group, req.Generation, req.MemberID, req.InstanceID = 5, m.group.name, joined.Generation, m.id, m.instanceID()
	req.ProtocolType, req.Protocol = joined.ProtocolType, joined.Protocol
	if joined.LeaderID == m.id && !joined.SkipAssignment {
		req.GroupAssignment = m.assign(joined.Members)
	}
	resp, err := m.callCoordinator(req, memberRebalance+callLimit)
	if err != nil {
		return false
	}
	synced := resp.(*kmsg.SyncGroupResponse)
	if synced.ErrorCode != 0 {
		m.handle("SyncGroup", synced.ErrorCode)
		return false
	}
	owned, err := grouplog.Assigned(synced.MemberAssignment, "")
	if err != nil {
		m.fail("%s cannot decode its assignment: %v", m.membership, err)
	}
	m.group.sync(cmp.Or(m.instance, m.id), m.id, joined.Generation, owned)
	m.trace.note("%s owns %v in generation %d", m.membership, owned, joined.Generation)
	begin := map[int32]int64{}
	if len(owned) > 0 {
		var code int16
		if begin, code = m.positions(owned); code != 0 {
			return false // rejoins and gets the same generation or a newer one
		}
	}
	m.become(joined.Generation)
	m.own(owned, begin)
	return true
}

// assign assigns contiguous ranges of partitions, like the assignor "range".
func (m *classicMember) assign(members []kmsg.JoinGroupResponseMember) []kmsg.SyncGroupRequestGroupAssignment {
	key := func(row kmsg.JoinGroupResponseMember) string {
		if row.InstanceID != nil {
			return *row.InstanceID
		}
		return "~" + row.MemberID
	}
	slices.SortFunc(members, func(a, b kmsg.JoinGroupResponseMember) int { return strings.Compare(key(a), key(b)) })
	var rows []kmsg.SyncGroupRequestGroupAssignment
	next := int32(0)
	for i, one := range members {
		share := m.plan.partitions / len(members)
		if i < m.plan.partitions%len(members) {
			share++
		}
		a := kmsg.NewConsumerMemberAssignment()
		t := kmsg.NewConsumerMemberAssignmentTopic()
		t.Topic = topic
		for range share {
			t.Partitions = append(t.Partitions, next)
			next++
		}
		a.Topics = append(a.Topics, t)
		row := kmsg.NewSyncGroupRequestGroupAssignment()
		row.MemberID, row.MemberAssignment = one.MemberID, a.AppendTo(nil)
		rows = append(rows, row)
	}
	return rows
}

func (m *classicMember) heartbeat() {
	req := kmsg.NewPtrHeartbeatRequest()
	req.Version, req.Group, req.Generation, req.MemberID, req.InstanceID = 4, m.group.name, m.epoch, m.id, m.instanceID()
	resp, err := m.callCoordinator(req, callLimit)
	if err != nil {
		return
	}
	if code := resp.(*kmsg.HeartbeatResponse).ErrorCode; code != 0 {
		m.handle("Heartbeat", code)
	}
}

// handle reacts to an error code of the coordinator.
func (m *classicMember) handle(what string, code int16) {
	err := kerr.ErrorForCode(code)
	m.trace.note("%s: %s: %v", m.membership, what, err)
	m.checkCoordinator(code)
	switch code {
	case 27: // REBALANCE_IN_PROGRESS: commit, release everything, rejoin
		if m.epoch > 0 && len(m.owned) > 0 {
			m.commit()
		}
		m.expelled(err)
	case 22: // ILLEGAL_GENERATION
		m.expelled(err)
	case 25: // UNKNOWN_MEMBER_ID
		m.expelled(err)
		m.id = ""
	case 82: // FENCED_INSTANCE_ID
		m.expelled(err)
		m.fenced = true
	}
}

func (m *classicMember) leave() {
	if m.instance != "" { // static members return
		return
	}
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Version, req.Group = 5, m.group.name
	row := kmsg.NewLeaveGroupRequestMember()
	row.MemberID = m.id
	req.Members = append(req.Members, row)
	_, _ = m.callCoordinator(req, callLimit)
}

// consumerMember uses ConsumerGroupHeartbeat (KIP-848). The coordinator assigns partitions; a
// partition is assigned to another member only after its owner has reported the release.
type consumerMember struct {
	*membership
	beat     time.Duration
	full     bool    // the next heartbeat contains everything, because the response to the last one was lost
	target   []int32 // the assignment from the coordinator
	wanted   []place // like target, for other topics
	reported bool    // the coordinator knows the owned partitions
}

func newConsumerMember(p *membership) *consumerMember {
	var id [8]byte
	for i := range id {
		id[i] = byte(p.rng.Uint32())
	}
	p.id = p.name + "-" + hex.EncodeToString(id[:])
	return &consumerMember{membership: p, beat: memberHeartbeat}
}

func (m *consumerMember) interval() time.Duration {
	if m.pending() {
		return 50 * time.Millisecond
	}
	return m.beat
}

// pending reports whether the member has something to report or partitions to take.
func (m *consumerMember) pending() bool {
	return m.full || !m.reported || !m.settled()
}

// settled reports whether the member owns exactly its assignment.
func (m *consumerMember) settled() bool {
	return slices.Equal(m.owned, m.target) && slices.Equal(m.others, m.wanted)
}

// refusesStale implements protocol. A commit with an earlier epoch is valid for a partition that
// the member has owned ever since that epoch (KIP-1251).
func (m *consumerMember) refusesStale(partition int32) bool {
	return !m.pending() && !slices.Contains(m.owned, partition)
}

func (m *consumerMember) request() *kmsg.ConsumerGroupHeartbeatRequest {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.MemberEpoch = 1, m.group.name, m.id, m.epoch
	req.InstanceID = m.instanceID()
	if m.epoch == 0 || m.full {
		req.RebalanceTimeoutMillis = int32(memberRebalance.Milliseconds())
		// Omitted fields keep their value, even a value from an earlier process with the same
		// group.instance.id.
		pattern := ""
		req.SubscribedTopicNames = []string{topic}
		if m.byRegex {
			pattern, req.SubscribedTopicNames = topicPattern, []string{}
		}
		req.SubscribedTopicRegex = &pattern
	}
	if m.epoch == 0 || m.full || !m.reported {
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		if len(m.owned) > 0 {
			row := kmsg.NewConsumerGroupHeartbeatRequestTopic()
			row.TopicID, row.Partitions = m.topicID, m.owned
			req.Topics = append(req.Topics, row)
		}
		for _, o := range m.others {
			row := kmsg.NewConsumerGroupHeartbeatRequestTopic()
			row.TopicID, row.Partitions = o.topic, []int32{o.partition}
			req.Topics = append(req.Topics, row)
		}
	}
	return req
}

func (m *consumerMember) join() bool {
	m.epoch, m.reported = 0, false
	m.heartbeat()
	return m.epoch > 0
}

func (m *consumerMember) heartbeat() {
	req := m.request()
	if req.Topics != nil {
		m.renounce()
	}
	began := time.Now()
	resp, err := m.callCoordinator(req, callLimit)
	if err != nil {
		m.full = true
		return
	}
	r := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
	if r.ErrorCode != 0 {
		m.handle(r.ErrorCode)
		return
	}
	m.full, m.reported = false, m.reported || req.Topics != nil
	if req.MemberEpoch > 0 {
		m.group.isMember(m.membership, began)
	}
	m.become(r.MemberEpoch)
	m.beat = time.Duration(r.HeartbeatIntervalMillis) * time.Millisecond
	if r.Assignment != nil {
		m.assigned(r.Assignment)
	} else {
		m.take()
	}
	m.reconcile()
	m.publish(m.settled())
}

func (m *consumerMember) assigned(a *kmsg.ConsumerGroupHeartbeatResponseAssignment) {
	var target []int32
	var wanted []place
	for _, t := range a.Topics {
		switch {
		case t.TopicID == m.topicID:
			target = append(target, t.Partitions...)
		case !m.byRegex:
			m.fail("%s received partitions of topic %x, to which it does not subscribe", m.membership, t.TopicID)
		default:
			for _, q := range t.Partitions {
				wanted = append(wanted, place{t.TopicID, q})
			}
		}
	}
	slices.Sort(target)
	slices.SortFunc(wanted, func(a, b place) int {
		return cmp.Or(slices.Compare(a.topic[:], b.topic[:]), cmp.Compare(a.partition, b.partition))
	})
	m.trace.note("%s is assigned %v and %d others in epoch %d, owns %v and %d others", m.membership, target, len(wanted), m.epoch, m.owned, len(m.others))
	m.renounce()
	m.target, m.wanted = target, wanted
	m.take()
}

// take records the received partitions.
func (m *consumerMember) take() {
	for _, q := range m.target {
		m.group.given(m.membership, place{m.topicID, q})
	}
	for _, o := range m.wanted {
		m.group.given(m.membership, o)
	}
}

// renounce drops received partitions that the member does not own yet. Once the member has reported
// its owned partitions, it must not take others because of an old response.
func (m *consumerMember) renounce() {
	for _, q := range lists.Without(m.target, m.owned) {
		m.group.released(m.membership, place{m.topicID, q})
	}
	for _, o := range lists.Without(m.wanted, m.others) {
		m.group.released(m.membership, o)
	}
}

// reconcile commits and releases partitions that are no longer assigned. It takes new partitions
// once their committed offsets are known.
func (m *consumerMember) reconcile() {
	lost, gained := lists.Without(m.owned, m.target), lists.Without(m.target, m.owned)
	lostOthers := lists.Without(m.others, m.wanted)
	if len(lost) > 0 || len(lostOthers) > 0 {
		m.releaseOthers(lostOthers)
		m.commit()
		m.own(lists.Without(m.owned, lost), nil)
		m.release(lost)
		m.reported = false
		return // new partitions are taken after the next heartbeat
	}
	if !slices.Equal(m.others, m.wanted) { // other topics are not consumed
		m.others, m.reported = slices.Clone(m.wanted), false
	}
	if len(gained) == 0 {
		return
	}
	begin, code := m.positions(gained)
	if code != 0 {
		return // the next heartbeat returns the error, or the next call tries again
	}
	m.own(m.target, begin)
	m.reported = false
}

// handle reacts to an error code of the coordinator.
func (m *consumerMember) handle(code int16) {
	err := kerr.ErrorForCode(code)
	m.checkCoordinator(code)
	switch code {
	case 25, 69, 110: // UNKNOWN_MEMBER_ID, GROUP_ID_NOT_FOUND (the group is classic now), FENCED_MEMBER_EPOCH: rejoin
		m.target, m.wanted = nil, nil
		m.expelled(err)
	case 82: // FENCED_INSTANCE_ID
		m.target, m.wanted = nil, nil
		m.expelled(err)
		m.fenced = true
	case 111: // UNRELEASED_INSTANCE_ID: wait for the previous process
		m.sleep(memberHeartbeat)
	default:
		m.trace.note("%s: ConsumerGroupHeartbeat: %v", m.membership, err)
		m.full = true
	}
}

func (m *consumerMember) leave() {
	req := m.request()
	req.MemberEpoch = -1
	if m.instance != "" {
		req.MemberEpoch = -2 // static members return
	}
	_, _ = m.callCoordinator(req, callLimit)
}
