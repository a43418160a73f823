//go:build integration && linux

package compare

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// rebalance lets all members of a classic group join again and get their assignments, one
// generation after the other. Real consumers first wait for their next heartbeat, as do those of
// the newer protocol, which takes seconds with any broker and would hide the broker's part.
func rebalance(t *testing.T, start starter) result {
	// The delay gathers all members in the first generation.
	s := newSide(t, start(t, 1, "group.initial.rebalance.delay.ms=1000"))
	group := newName()
	topic := s.createTopic(partitions).Topic
	var members []*member
	for range scaled(200) {
		m := &member{side: s, client: s.client(), group: group, topic: topic}
		s.eventually("get a member ID", m.register)
		members = append(members, m)
	}
	step := func() error {
		return together(len(members), func(i int) error { return members[i].rejoin(len(members)) })
	}
	run := func() result { return s.repeat(step) }
	warm(run, time.Duration(scaled(20))*time.Second)
	return run()
}

type member struct {
	*side
	client       *kgo.Client
	group, topic string
	id           string
	generation   int32
}

// join has other user data in each generation, which makes the coordinator rebalance.
func (m *member) join() (*kmsg.JoinGroupResponse, error) {
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{m.topic}, UserData: fmt.Append(nil, m.generation)}
	request := kmsg.NewPtrJoinGroupRequest()
	request.Group = m.group
	request.MemberID = m.id
	request.SessionTimeoutMillis = 120_000
	request.RebalanceTimeoutMillis = 120_000
	request.ProtocolType = "consumer"
	request.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}
	response, err := request.RequestWith(m.ctx, m.client)
	if err != nil {
		return nil, err
	}
	return response, kerr.ErrorForCode(response.ErrorCode)
}

func (m *member) register() error {
	response, err := m.join()
	if !errors.Is(err, kerr.MemberIDRequired) {
		return fmt.Errorf("the first join did not ask for a member ID: %v", err)
	}
	m.id = response.MemberID
	return nil
}

// rejoin takes part in one rebalance, and checks that it has included all members.
func (m *member) rejoin(members int) error {
	joined, err := m.join()
	if err != nil {
		return err
	}
	if joined.Generation != m.generation+1 {
		return fmt.Errorf("generation %d follows %d", joined.Generation, m.generation)
	}
	if joined.LeaderID == m.id && len(joined.Members) != members {
		return fmt.Errorf("the group has %d of %d members", len(joined.Members), members)
	}
	m.generation = joined.Generation
	request := kmsg.NewPtrSyncGroupRequest()
	request.Group = m.group
	request.MemberID = m.id
	request.Generation = m.generation
	request.ProtocolType = joined.ProtocolType
	request.Protocol = joined.Protocol
	for _, other := range joined.Members {
		request.GroupAssignment = append(request.GroupAssignment,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: other.MemberID, MemberAssignment: m.assignmentOf(other.MemberID)})
	}
	synced, err := request.RequestWith(m.ctx, m.client)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(synced.ErrorCode); err != nil {
		return err
	}
	if !bytes.Equal(synced.MemberAssignment, m.assignmentOf(m.id)) {
		return fmt.Errorf("member %s has another's assignment", m.id)
	}
	return nil
}

// assignmentOf differs for each member and generation. The coordinator only passes it on.
func (m *member) assignmentOf(id string) []byte {
	assignment := kmsg.ConsumerMemberAssignment{
		Topics:   []kmsg.ConsumerMemberAssignmentTopic{{Topic: m.topic, Partitions: []int32{0}}},
		UserData: fmt.Append(nil, id, m.generation),
	}
	return assignment.AppendTo(nil)
}
