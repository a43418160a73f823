package group

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// answering queues an operation that returns its result at once, instead of keeping the promise.
func answering[R any](s *Service, group string, op func(m *Machine, tx *coordinator.Tx) (R, error)) *coordinator.Promise[R] {
	return coordinator.DoFor(s.placement, group, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[R]) {
		if v, err := op(m, tx); err != nil {
			coordinator.Refuse(tx, p, err)
		} else {
			coordinator.Answer(tx, p, v)
		}
	})
}

// reading queues an operation that only reads a shard.
func reading[R any](s *Service, shard int32, read func(*Machine) R) *coordinator.Promise[R] {
	return coordinator.Do(s.runtime, shard, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[R]) { coordinator.Answer(tx, p, read(m)) })
}

// Join queues a JoinGroup. The request's frame may be reused once Join returns.
func (s *Service) Join(r *JoinRequest) *JoinPromise {
	if r.Group == "" {
		p := coordinator.NewPromise[*kmsg.JoinGroupResponse]()
		p.Resolve(joinError(r.MemberID, kafka.ErrInvalidGroupID))
		return p
	}
	r.Prepare()
	return coordinator.DoFor(s.placement, r.Group, func(m *Machine, tx *coordinator.Tx, p *JoinPromise) { m.Join(tx, r, p) })
}

// Sync queues a SyncGroup. The request's frame may be reused once Sync returns.
func (s *Service) Sync(r *SyncRequest) *SyncPromise {
	if r.Group == "" {
		return coordinator.Failed[*kmsg.SyncGroupResponse](kafka.ErrInvalidGroupID)
	}
	r.Prepare()
	return coordinator.DoFor(s.placement, r.Group, func(m *Machine, tx *coordinator.Tx, p *SyncPromise) { m.Sync(tx, r, p) })
}

// Heartbeat queues a Heartbeat.
func (s *Service) Heartbeat(r *kmsg.HeartbeatRequest) *coordinator.Promise[struct{}] {
	if r.Group == "" {
		return coordinator.Failed[struct{}](kafka.ErrInvalidGroupID)
	}
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) (struct{}, error) { return struct{}{}, m.Heartbeat(tx, r) })
}

// Leave queues a LeaveGroup.
func (s *Service) Leave(r *kmsg.LeaveGroupRequest) *coordinator.Promise[[]kmsg.LeaveGroupResponseMember] {
	if r.Group == "" {
		return coordinator.Failed[[]kmsg.LeaveGroupResponseMember](kafka.ErrInvalidGroupID)
	}
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) ([]kmsg.LeaveGroupResponseMember, error) { return m.Leave(tx, r) })
}

// ConsumerHeartbeat queues a ConsumerGroupHeartbeat.
func (s *Service) ConsumerHeartbeat(r *ConsumerHeartbeatRequest) *coordinator.Promise[*kmsg.ConsumerGroupHeartbeatResponse] {
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
		return m.ConsumerHeartbeat(tx, r)
	})
}

// Commit queues an OffsetCommit.
func (s *Service) Commit(r *Commit) *coordinator.Promise[[][]int16] {
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) ([][]int16, error) { return m.Commit(tx, r) })
}

// Fetch queues an OffsetFetch of one group; see Machine.FetchStarts. For a consumer group, a
// memberID or memberEpoch that does not match a current member leads to UNKNOWN_MEMBER_ID or
// STALE_MEMBER_EPOCH. Other clients send nil and a negative epoch.
func (s *Service) Fetch(group string, memberID *string, memberEpoch int32, topics []FetchTopic) *coordinator.Promise[[]FetchedTopic] {
	return answering(s, group, func(m *Machine, tx *coordinator.Tx) ([]FetchedTopic, error) {
		if err := m.ValidateFetch(group, memberID, memberEpoch); err != nil {
			return nil, err
		}
		return m.FetchStarts(tx, group, topics), nil
	})
}

// DeleteOffsets queues an OffsetDelete.
func (s *Service) DeleteOffsets(group string, topics []FetchTopic) *coordinator.Promise[[][]int16] {
	if group == "" {
		return coordinator.Failed[[][]int16](kafka.ErrInvalidGroupID)
	}
	return answering(s, group, func(m *Machine, tx *coordinator.Tx) ([][]int16, error) { return m.DeleteOffsets(tx, group, topics) })
}

// Describe queues a description of one group.
func (s *Service) Describe(group string, version int16) *coordinator.Promise[kmsg.DescribeGroupsResponseGroup] {
	return answering(s, group, func(m *Machine, _ *coordinator.Tx) (kmsg.DescribeGroupsResponseGroup, error) {
		return m.Describe(group, version), nil
	})
}

// ConsumerDescribe queues a description of one consumer group.
func (s *Service) ConsumerDescribe(group string) *coordinator.Promise[kmsg.ConsumerGroupDescribeResponseGroup] {
	return answering(s, group, func(m *Machine, _ *coordinator.Tx) (kmsg.ConsumerGroupDescribeResponseGroup, error) {
		return m.ConsumerDescribe(group), nil
	})
}

// List queues a list of the groups that this node coordinates, with a promise for each partition.
func (s *Service) List(states, types []string) []*coordinator.Promise[[]kmsg.ListGroupsResponseGroup] {
	return coordinator.DoAll(s.runtime, func(m *Machine) []kmsg.ListGroupsResponseGroup { return m.List(states, types) })
}

// Delete queues the deletion of one group.
func (s *Service) Delete(group string) *coordinator.Promise[struct{}] {
	return answering(s, group, func(m *Machine, tx *coordinator.Tx) (struct{}, error) { return struct{}{}, m.Delete(tx, group) })
}
