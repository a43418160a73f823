package shares

import (
	"cmp"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// member sends heartbeats. Apache Kafka raises a group's epoch once more when it has stored a new
// topic's state, so only the direction in which an epoch changes is compared.
type member struct {
	*side
	group, id string
	epoch     int32
	rack      *string
}

func (s *side) member(group, id string) *member { return &member{side: s, group: group, id: id} }

func (m *member) beat(epoch int32, topics ...string) *kmsg.ShareGroupHeartbeatResponse {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.GroupID, req.MemberID, req.MemberEpoch, req.RackID, req.SubscribedTopicNames = m.group, m.id, epoch, m.rack, topics
	resp := call[*kmsg.ShareGroupHeartbeatResponse](m.side, 1, req)
	m.label(req, "%q %q epoch %v, topics %q", m.group, m.id, m.relative(epoch), topics)
	m.Last().Body.(map[string]any)["MemberEpoch"] = m.relative(resp.MemberEpoch)
	if resp.ErrorCode == 0 {
		m.epoch = resp.MemberEpoch
	}
	return resp
}

func (m *member) relative(epoch int32) any {
	if epoch <= 0 {
		return epoch
	}
	return []string{"older", "current", "newer"}[1+cmp.Compare(epoch, m.epoch)]
}

func (m *member) leave() { m.beat(-1) }

// join returns a new member that has partitions of a topic.
func (s *side) join(group, id, topic string) *member {
	m := s.member(group, id)
	s.until("an assignment", func() bool {
		assigned := m.beat(m.epoch, topic).Assignment
		return assigned != nil && len(assigned.TopicPartitions) > 0
	})
	return m
}

func (s *side) describe(groups ...string) {
	for _, operations := range []bool{false, true} {
		s.Start(1, &kmsg.ShareGroupDescribeRequest{GroupIDs: groups, IncludeAuthorizedOperations: operations})()
		s.Without("GroupEpoch", "AssignmentEpoch", "MemberEpoch")
	}
}

func (s *side) wrongHeartbeats() {
	for _, group := range []string{"", " "} {
		s.member(group, "a").beat(0, "t")
	}
	for _, id := range []string{"", " ", strings.Repeat("m", 37)} {
		s.member("first", id).beat(0, "t")
	}
	for _, group := range []string{"none", "first"} {
		m := s.member(group, "a")
		m.beat(0)
		m.beat(0, []string{}...)
		m.beat(5)
		m.beat(-1)
		m.beat(-2)
		m.rack = kmsg.StringPtr("")
		m.beat(0, "t")
	}
	s.describe("none", "first", "")
	s.describe()
}

// membership uses subscriptions that allow only one assignment.
func (s *side) membership() {
	fresh := s.member("fresh", "a")
	fresh.beat(0, "t")
	fresh.leave()

	s.join("members", "a", "t").leave()
	s.join("members", "a", "u").leave()
	a, b, c := s.member("members", "a"), s.member("members", "b"), s.member("members", "c")
	a.rack = kmsg.StringPtr("r")
	a.beat(0, "u")
	a.rack = nil
	first := a.epoch
	a.beat(a.epoch)
	a.beat(a.epoch, "u")
	a.beat(a.epoch + 1)
	b.beat(0, "u")
	a.beat(a.epoch)
	a.beat(first) // as after a lost response
	c.beat(0, "absent")
	s.member("members", "d").beat(0, "u") // the group is full
	c.beat(0, "absent")
	a.beat(a.epoch, "t", "absent")
	a.beat(first)
	s.describe("members")
	s.list(nil, nil)
	s.list([]string{"stable"}, []string{"Share"})
	s.list(nil, []string{"consumer", "classic"})
	b.beat(b.epoch, []string{}...)
	a.leave()
	a.leave()
	a.beat(first)
	b.leave()
	c.leave()
	s.describe("members", "members")
}

func (s *side) list(states, types []string) {
	for version := range int16(6) {
		s.Start(version, &kmsg.ListGroupsRequest{StatesFilter: states, TypesFilter: types})()
	}
}

func (s *side) deleteGroups(groups ...string) {
	s.Start(2, &kmsg.DeleteGroupsRequest{Groups: groups})()
}

// otherKeys sends the requests of consumer groups to a share group, and the reverse.
func (s *side) otherKeys() {
	m := s.join("other", "a", "t")
	s.asConsumerGroup("other")
	m.leave()
	s.asConsumerGroup("other")
	s.describe("other")
	s.describeOffsets("other")

	s.commit(9, "classic")
	s.member("classic", "a").beat(0, "t")
	s.describe("classic")
	s.describeOffsets("classic")
	s.alterOffsets("classic", "t", 0, 0)
	s.deleteOffsets("classic", "t")
}

func (s *side) commit(version int16, group string) {
	s.Start(version, &kmsg.OffsetCommitRequest{Group: group, Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}}}}})()
}

func (s *side) asConsumerGroup(group string) {
	s.commit(8, group)
	s.commit(9, group)
	s.Start(9, &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1}}})()
	s.Start(0, &kmsg.OffsetDeleteRequest{Group: group,
		Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}})()
	s.Start(9, &kmsg.JoinGroupRequest{Group: group, SessionTimeoutMillis: 10_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}})()
	s.Start(5, &kmsg.SyncGroupRequest{Group: group, MemberID: "a", ProtocolType: kmsg.StringPtr("consumer"), Protocol: kmsg.StringPtr("range")})()
	s.Start(4, &kmsg.HeartbeatRequest{Group: group, MemberID: "a"})()
	s.Start(5, &kmsg.LeaveGroupRequest{Group: group, Members: []kmsg.LeaveGroupRequestMember{{MemberID: "a"}}})()
	s.Start(1, &kmsg.ConsumerGroupHeartbeatRequest{Group: group, MemberID: "b", RebalanceTimeoutMillis: 10_000,
		SubscribedTopicNames: []string{"t"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}})()
	s.Start(1, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{group}})()
	s.Start(5, &kmsg.DescribeGroupsRequest{Groups: []string{group}})()
	s.Start(6, &kmsg.DescribeGroupsRequest{Groups: []string{group}})()
	s.deleteGroups(group)
}
