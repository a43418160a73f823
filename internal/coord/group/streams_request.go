package group

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
)

// StreamsHeartbeatRequest is a StreamsGroupHeartbeat request with its client. The machine keeps its
// strings.
type StreamsHeartbeatRequest struct {
	*kmsg.StreamsGroupHeartbeatRequest
	ClientID   string
	ClientHost string // in Kafka's format: "/127.0.0.1"

	topology *streams.Topology // nil unless the member joins
	owned    streams.Tasks     // nil if unchanged
}

// reportedTasksMax bounds the memory for the tasks in a request.
const reportedTasksMax = 200_000

// Prepare does the checks that need no state, outside the shard. It must succeed before the request
// is used.
func (r *StreamsHeartbeatRequest) Prepare() (err error) {
	if fault := r.fault(); fault != "" {
		return kafka.ErrInvalidRequest.With("%s", fault)
	}
	if len(r.MemberID) > coordinator.NameMax {
		return errLongMemberID
	}
	tasks := 0
	for _, row := range slices.Concat(r.ActiveTasks, r.StandbyTasks) {
		if n := len(row.SubtopologyID); n > streams.IDMaxBytes {
			return kafka.ErrInvalidRequest.With("The member reports a subtopology whose ID has %d bytes, the maximum is %d.", n, streams.IDMaxBytes)
		}
		tasks += len(row.Partitions)
	}
	if tasks > reportedTasksMax {
		return kafka.ErrInvalidRequest.With("The member reports %d tasks, the maximum is %d: start more threads.", tasks, reportedTasksMax)
	}
	r.owned = streams.TasksOf(r.ActiveTasks, r.StandbyTasks)
	if t := r.Topology; t != nil {
		// The copy has no unknown tags, which point into the request's frame.
		r.topology, err = streams.NewTopology(t.Epoch, fieldsOf(appendSubtopologies(nil, t.Subtopologies)).subtopologies())
	}
	return err
}

// fault returns what is wrong with the request; "" for nothing.
func (r *StreamsHeartbeatRequest) fault() string {
	blank := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	joins := r.MemberEpoch == epochJoin
	switch {
	case r.InstanceID != nil:
		return "Streams groups have no static members: remove group.instance.id, or use group.protocol=classic."
	case r.TaskOffsets != nil, r.TaskEndOffsets != nil, len(r.WarmupTasks) > 0:
		return "TaskOffsets, TaskEndOffsets and WarmupTasks are not supported."
	case blank(&r.MemberID):
		return "MemberId can't be empty."
	case blank(&r.Group):
		return "GroupId can't be empty."
	case blank(r.RackID):
		return "RackId can't be empty."
	case r.MemberEpoch < epochLeave:
		return "MemberEpoch is invalid."
	case joins && r.RebalanceTimeoutMillis == -1:
		return "RebalanceTimeoutMs must be provided in first request."
	case joins && (r.ActiveTasks == nil || len(r.ActiveTasks)+len(r.StandbyTasks) > 0):
		return "ActiveTasks and StandbyTasks must be empty when (re-)joining."
	case joins != (r.Topology != nil):
		return "Topology must be provided when (re-)joining, and only then."
	case (r.ActiveTasks == nil) != (r.StandbyTasks == nil), (r.ActiveTasks == nil) != (r.WarmupTasks == nil):
		return "ActiveTasks, StandbyTasks and WarmupTasks must be provided together."
	}
	return ""
}

// Topics returns the topics that the request names.
func (r *StreamsHeartbeatRequest) Topics() []string {
	if r.topology == nil {
		return nil
	}
	return r.topology.Topics()
}

// member returns the member as the request changes it, or old itself if nothing changes. old is nil
// for a new member.
func (r *StreamsHeartbeatRequest) member(old *streamsMember) *streamsMember {
	mb := *cmp.Or(old, &streamsMember{})
	mb.Member, mb.clientID, mb.clientHost, mb.rack = r.MemberID, r.ClientID, r.ClientHost, cmp.Or(r.RackID, mb.rack)
	if r.RebalanceTimeoutMillis != -1 {
		mb.rebalanceTimeout = r.RebalanceTimeoutMillis
	}
	if r.topology != nil {
		mb.topologyEpoch = r.topology.Epoch
	}
	if r.ProcessID != nil {
		mb.Process = *r.ProcessID
	}
	if e := r.UserEndpoint; e != nil {
		mb.endpoint = &endpoint{e.Host, e.Port}
	}
	if r.ClientTags != nil {
		mb.tags = map[string]string{}
		for _, t := range r.ClientTags {
			mb.tags[t.Key] = t.Value
		}
	}
	if old != nil && bytes.Equal(old.value(), mb.value()) {
		return old
	}
	return &mb
}

// validateHeartbeat checks the epoch and the tasks of a member that has joined before. The previous
// epoch is valid if the member runs only assigned tasks: then the last answer was lost.
func (g *streamsGroup) validateHeartbeat(r *StreamsHeartbeatRequest, layout *streams.Layout) error {
	if _, err := g.member(r.MemberID); err != nil {
		return err
	}
	p := g.progress[r.MemberID]
	if r.MemberEpoch != p.Epoch && (r.MemberEpoch != p.PreviousEpoch || r.owned == nil || !p.Assigned.Covers(r.owned)) {
		return kafka.ErrFencedMemberEpoch.With("Member %s is in epoch %d, not %d. It must abandon its tasks and rejoin.", r.MemberID, p.Epoch, r.MemberEpoch)
	}
	for t := range r.owned { // in any order
		// A member can still hold a task of a topic that was created again with fewer partitions.
		if _, held := p.Holds(t); !held && layout.Problem == nil && (t.Partition < 0 || t.Partition >= layout.Tasks[t.Subtopology]) {
			return kafka.ErrInvalidRequest.With("Member %s reports tasks that do not exist in the topology.", r.MemberID)
		}
	}
	return nil
}

// topologyAfter returns the group's topology after a request. Unlike in Kafka, a group without
// members takes a new topology, so that an application can change and keep its offsets.
func (g *streamsGroup) topologyAfter(r *StreamsHeartbeatRequest, recordMax int) (*streams.Topology, error) {
	if r.topology == nil || g.topology != nil && r.topology.Epoch < g.topology.Epoch {
		return g.topology, nil
	}
	switch rec := topologyRecord(g.id, r.topology); {
	case g.topology != nil && bytes.Equal(rec.Value, topologyRecord(g.id, g.topology).Value):
		return g.topology, nil
	case len(g.members) > 0:
		return nil, kafka.ErrInvalidRequest.With("The members of group %s run another topology. Stop them, and start again once the group is empty.", g.id)
	case rec.Size() > recordMax:
		return nil, kafka.ErrStreamsInvalidTopology.With("The topology has %d bytes, the maximum is %d: increase max.message.bytes of __consumer_offsets.",
			rec.Size(), recordMax)
	}
	return r.topology, nil
}
