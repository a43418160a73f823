package group

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
)

// During a migration, members of the classic protocol are in a consumer group. Their JoinGroup
// moves them towards their target assignment as a heartbeat does, SyncGroup returns their
// assignment, and their generation is the member epoch.

// joinConsumer handles JoinGroup to a consumer group with members. The answer does not wait for
// other members.
func (m *Machine) joinConsumer(tx *coordinator.Tx, g *consumerGroup, r *JoinRequest) (*kmsg.JoinGroupResponse, error) {
	limits := m.limits()
	if limits.Consumer(g.id).MigrationPolicy == migrateDisabled {
		m.logger.Info("JoinGroup to a consumer group rejected: group.consumer.migration.policy is disabled",
			"group", g.id, "client", r.ClientID)
		return nil, kafka.ErrInconsistentGroupProtocol
	}
	id, unknown := r.MemberID, r.MemberID == ""
	if unknown {
		id = r.ClientID + "-" + m.newID()
	}
	if len(g.members) >= limits.Consumer(g.id).MaxSize && g.members[id] == nil {
		return nil, kafka.ErrGroupMaxSizeReached.With("consumer group %s has its maximum of %d members", g.id, len(g.members))
	}
	if !g.supportsClassic(r) {
		return nil, kafka.ErrInconsistentGroupProtocol
	}
	if unknown && r.InstanceID == nil && r.Version >= 4 { // the client must join again with its new ID (KIP-394)
		return joinError(id, kafka.ErrMemberIDRequired), nil
	}
	sub, ok := parseSubscription(r.protocols[0].metadata)
	if !ok {
		return nil, kafka.ErrInconsistentGroupProtocol.With("invalid subscription of member %s", id)
	}
	j, err := m.classicUpdate(g, r, id, unknown, sub)
	if err != nil {
		return nil, err
	}
	if err := m.validateSubscription(g, &limits, j.next); err != nil {
		return nil, err
	}
	if current := g.members[staticID(g, r.InstanceID)]; current != nil && g.downgradableFor(current) {
		// A classic member replaces the last member of the consumer protocol.
		if resp := m.downgradeFor(tx, g, current, j); resp != nil {
			return resp, nil
		}
	}
	_, after := m.advance(tx, g, j)
	if err := m.removeUnstorable(tx, g, after, limits.RecordMaxBytes); err != nil {
		return nil, err
	}
	tx.Cancel(rejoinKey(g.id, id))
	m.restartSession(tx, g, id, millis(r.SessionTimeoutMillis))
	m.removeAfter(tx, g, resyncKey(g.id, id), millis(r.rebalanceTimeout()), "member did not sync in time", nil)
	return classicJoined(after), nil
}

func classicJoined(mb *consumerMember) *kmsg.JoinGroupResponse {
	resp := kmsg.NewPtrJoinGroupResponse()
	resp.MemberID, resp.Generation = mb.id, mb.epoch
	resp.ProtocolType, resp.Protocol = new(consumerProtocol), &mb.classic.protocols[0].name
	return resp
}

func staticID(g *consumerGroup, instance *string) string {
	if instance == nil {
		return ""
	}
	return g.static[*instance]
}

// supportsClassic reports whether the group's classic members support one of the request's
// protocols.
func (g *consumerGroup) supportsClassic(r *JoinRequest) bool {
	if r.ProtocolType != consumerProtocol || len(r.protocols) == 0 {
		return false
	}
	all := g.classicMembers()
	return slices.ContainsFunc(r.protocols, func(p protocol) bool {
		n := 0
		for _, mb := range g.members { // map order does not matter here
			if mb.classic != nil && slices.ContainsFunc(mb.classic.protocols, func(o protocol) bool { return o.name == p.name }) {
				n++
			}
		}
		return n == all
	})
}

// classicUpdate returns the change that a JoinGroup asks for, without applying the change.
func (m *Machine) classicUpdate(g *consumerGroup, r *JoinRequest, id string, unknown bool, sub kmsg.ConsumerMemberMetadata) (memberUpdate, error) {
	j := memberUpdate{old: g.members[id], known: true, owned: m.ownedBy(sub), reason: kafka.OrEmpty(r.Reason)}
	if r.InstanceID != nil && !unknown {
		if _, err := g.find(id, r.InstanceID); err != nil {
			return memberUpdate{}, err
		}
	} else if current := g.members[staticID(g, r.InstanceID)]; r.InstanceID != nil && current != nil {
		j.old, j.replaced = nil, current
	}
	next := j.base(id)
	next.instance = cmp.Or(r.InstanceID, next.instance)
	next.rack = cmp.Or(sub.Rack, next.rack)
	if t := r.rebalanceTimeout(); t != -1 {
		next.rebalanceTimeout = t
	}
	next.topics, next.regex = g.internTopics(lists.Set(sub.Topics)), ""
	next.clientID, next.clientHost = r.ClientID, r.ClientHost
	next.classic = &classicMember{sessionTimeout: r.SessionTimeoutMillis, protocols: r.protocols}
	j.next = &next
	if j.old != nil && j.old.sameMetadata(j.next) {
		j.next = j.old
	}
	return j, nil
}

// ownedBy returns the partitions that a classic member reports as its own, except those of deleted
// topics.
func (m *Machine) ownedBy(sub kmsg.ConsumerMemberMetadata) assign.Assignment {
	topics := m.topics()
	var out assign.Assignment
	for i := range sub.OwnedPartitions {
		if id, ok := topics.ID(sub.OwnedPartitions[i].Topic); ok {
			out = append(out, assign.TopicPartitions{Topic: id, Partitions: sub.OwnedPartitions[i].Partitions})
		}
	}
	return normalized(out)
}

func parseSubscription(metadata []byte) (kmsg.ConsumerMemberMetadata, bool) {
	sub := kmsg.NewConsumerMemberMetadata()
	err := sub.ReadFrom(metadata)
	return sub, err == nil
}

// find returns the member with the ID and, if it is static, with the group.instance.id.
func (g *consumerGroup) find(id string, instance *string) (*consumerMember, error) {
	if instance == nil {
		return g.member(id)
	}
	mb := g.members[g.static[*instance]]
	if mb == nil {
		return nil, kafka.ErrUnknownMemberID.With("Instance id %s is unknown.", *instance)
	} else if mb.id != id {
		return nil, kafka.ErrFencedInstanceID.With("Static member %s with instance id %s was fenced by member %s.", id, *instance, mb.id)
	}
	return mb, nil
}

// classicIn is like find, but only for members of the classic protocol.
func (g *consumerGroup) classicIn(id string, instance *string) (*consumerMember, error) {
	mb, err := g.find(id, instance)
	if err == nil && mb.classic == nil {
		return nil, kafka.ErrUnknownMemberID.With("Member %s does not use the classic protocol.", id)
	}
	return mb, err
}

// syncConsumer handles SyncGroup to a consumer group: it returns the member's assignment.
func (m *Machine) syncConsumer(tx *coordinator.Tx, g *consumerGroup, r *SyncRequest) (*kmsg.SyncGroupResponse, error) {
	mb, err := g.classicIn(r.MemberID, r.InstanceID)
	if err != nil {
		return nil, err
	}
	name := mb.classic.protocols[0].name
	switch {
	case r.Generation != mb.epoch:
		return nil, kafka.ErrIllegalGeneration
	case r.ProtocolType != nil && *r.ProtocolType != consumerProtocol, r.Protocol != nil && *r.Protocol != name:
		return nil, kafka.ErrInconsistentGroupProtocol
	case g.epoch > mb.epoch && mb.state != memberUnrevoked:
		m.expectRejoin(tx, g, mb)
		return nil, kafka.ErrRebalanceInProgress
	}
	tx.Cancel(resyncKey(g.id, mb.id))
	m.restartSession(tx, g, mb.id, millis(mb.classic.sessionTimeout))
	resp := kmsg.NewPtrSyncGroupResponse()
	resp.ProtocolType, resp.Protocol = r.ProtocolType, r.Protocol
	resp.MemberAssignment = m.classicAssignment(mb.assigned.partitions(), mb.classic.protocols[0].metadata)
	return resp, nil
}

// expectRejoin sets the rebalance timeout for the next JoinGroup of a classic member, unless the
// timeout is already running.
func (m *Machine) expectRejoin(tx *coordinator.Tx, g *consumerGroup, mb *consumerMember) {
	if key := rejoinKey(g.id, mb.id); !tx.Scheduled(key) {
		m.removeAfter(tx, g, key, millis(mb.rebalanceTimeout), "member did not join again in time", nil)
	}
}

// classicAssignment encodes an assignment for the classic protocol, in the version of the
// subscription.
func (m *Machine) classicAssignment(assigned assign.Assignment, subscription []byte) []byte {
	topics := m.topics()
	a := kmsg.NewConsumerMemberAssignment()
	if len(subscription) >= 2 {
		a.Version = min(max(int16(binary.BigEndian.Uint16(subscription)), 0), assignmentVersionMax)
	}
	for i := range assigned {
		name, ok := topics.ByID(assigned[i].Topic)
		if !ok {
			continue
		}
		t := kmsg.NewConsumerMemberAssignmentTopic()
		t.Topic, t.Partitions = name, assigned[i].Partitions
		a.Topics = append(a.Topics, t)
	}
	return a.AppendTo(nil)
}

// assignmentVersionMax is the latest version of Kafka's ConsumerProtocolAssignment.
const assignmentVersionMax = 3

// heartbeatConsumer handles Heartbeat to a consumer group. It returns REBALANCE_IN_PROGRESS if a
// JoinGroup would change the member's assignment or epoch.
func (m *Machine) heartbeatConsumer(tx *coordinator.Tx, g *consumerGroup, r *kmsg.HeartbeatRequest) error {
	mb, err := g.classicIn(r.MemberID, r.InstanceID)
	if err != nil {
		return err
	}
	if r.Generation != mb.epoch {
		return kafka.ErrIllegalGeneration.With("member %s of group %s is in epoch %d", mb.id, g.id, mb.epoch)
	}
	m.restartSession(tx, g, mb.id, millis(mb.classic.sessionTimeout))
	if mb.epoch < g.epoch || mb.state == memberUnrevoked || mb.state == memberUnreleased && !g.waits(mb) {
		m.expectRejoin(tx, g, mb)
		return kafka.ErrRebalanceInProgress
	}
	m.confirmed(tx, g, mb)
	return nil
}

// waits reports whether a partition of the member's target assignment still belongs to another
// member.
func (g *consumerGroup) waits(mb *consumerMember) bool {
	for _, t := range g.targets[mb.id] {
		for _, p := range t.Partitions {
			if !mb.assigned.has(t.Topic, p) && !g.free(kafka.TopicPartition{Topic: t.Topic, Partition: p}, mb.id) {
				return true
			}
		}
	}
	return false
}

// leaveConsumer handles LeaveGroup to a consumer group. Administrators can also remove members of
// the consumer protocol, as in Kafka 4.3.
func (m *Machine) leaveConsumer(tx *coordinator.Tx, g *consumerGroup, leaving []kmsg.LeaveGroupRequestMember) []kmsg.LeaveGroupResponseMember {
	rows := make([]kmsg.LeaveGroupResponseMember, 0, len(leaving))
	var removed []string
	why, reason := causeLeft, ""
	for i := range leaving {
		row := kmsg.NewLeaveGroupResponseMember()
		row.MemberID, row.InstanceID = leaving[i].MemberID, leaving[i].InstanceID
		id := row.MemberID
		if id == "" { // an administrator removes the member by its instance ID
			id = staticID(g, row.InstanceID)
		}
		mb, err := g.find(id, row.InstanceID)
		if err != nil {
			row.ErrorCode = kafka.CodeOf(err)
		} else {
			if row.MemberID == "" {
				why = causeRemoved
			}
			if leaving[i].Reason != nil {
				reason = *leaving[i].Reason
			}
			if !slices.Contains(removed, mb.id) {
				removed = append(removed, mb.id)
			}
		}
		rows = append(rows, row)
	}
	if removed != nil {
		m.removeMembers(tx, g, removed, why, reason)
	}
	return rows
}

// answerJoinConsumer answers JoinGroup to a consumer group.
func (m *Machine) answerJoinConsumer(tx *coordinator.Tx, g *consumerGroup, r *JoinRequest, p *JoinPromise) {
	if len(g.members) == 0 { // an empty group cannot know the request's member ID
		coordinator.Answer(tx, p, joinError(r.MemberID, kafka.ErrUnknownMemberID))
		return
	}
	resp, err := m.joinConsumer(tx, g, r)
	if err != nil {
		resp = joinError("", &kafka.Error{Code: kafka.CodeOf(err)})
	}
	coordinator.Answer(tx, p, resp)
}

// answerSyncConsumer answers SyncGroup to a consumer group.
func (m *Machine) answerSyncConsumer(tx *coordinator.Tx, g *consumerGroup, r *SyncRequest, p *SyncPromise) {
	resp, err := m.syncConsumer(tx, g, r)
	if err != nil {
		resp = syncError(&kafka.Error{Code: kafka.CodeOf(err)})
	}
	coordinator.Answer(tx, p, resp)
}
