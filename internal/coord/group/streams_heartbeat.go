package group

import (
	"cmp"
	"hash/fnv"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
)

// streamsMemberMax bounds a member's description of itself, in bytes. Java clients cannot read
// longer strings.
const streamsMemberMax = 32 << 10

// taskOffsetIntervalMillis is Kafka's default. The offsets that members report serve warm-up tasks,
// which are not assigned, so they are ignored.
const taskOffsetIntervalMillis = 60_000

// StreamsAnswer is the result of a StreamsGroupHeartbeat.
type StreamsAnswer struct {
	*kmsg.StreamsGroupHeartbeatResponse
	// Missing are the internal topics that the caller should create. The caller must not change the
	// slice.
	Missing []kmsg.TopicInfo
}

// StreamsHeartbeat queues a prepared StreamsGroupHeartbeat.
func (s *Service) StreamsHeartbeat(r *StreamsHeartbeatRequest) *coordinator.Promise[StreamsAnswer] {
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) (StreamsAnswer, error) { return m.StreamsHeartbeat(tx, r) })
}

// StreamsHeartbeat adds a member to a streams group, extends its session, moves it towards its
// target assignment, or removes it.
func (m *Machine) StreamsHeartbeat(tx *coordinator.Tx, r *StreamsHeartbeatRequest) (StreamsAnswer, error) {
	if err := m.admitHeartbeat(r.Group, r.MemberID, nil, r.MemberEpoch, r.By); err != nil {
		return StreamsAnswer{}, err
	}
	g, ok := m.groups[r.Group].(*streamsGroup)
	if !ok {
		old := m.classics[r.Group]
		if r.MemberEpoch != epochJoin || m.groupOf(r.Group) != nil && (old == nil || old.state != Empty) {
			return StreamsAnswer{}, m.notOfType(r.Group, streamsType)
		}
		g = newStreamsGroup(r.Group)
	}
	if r.MemberEpoch == epochLeave {
		return m.streamsLeave(tx, g, r)
	}
	limits := m.limits()
	c := limits.Streams(g.id)
	u, err := g.update(r, m.topics(), &c, limits.RecordMaxBytes)
	if err != nil {
		return StreamsAnswer{}, err
	}
	// The request is valid. The state changes from here on, and nothing can fail.
	if len(g.members) == 0 {
		m.startStreams(tx, g, u.topology, c.InitialRebalanceDelay)
	}
	m.applyStreams(tx, g, u)
	delayed := tx.Scheduled(delayKey(g.id))
	if !delayed {
		g.assign(tx)
	}
	before := g.progress[r.MemberID]
	m.reconcileStreams(tx, g, u.member, r.owned)
	m.restartSession(tx, g, r.MemberID, c.SessionTimeout)

	p, resp := g.progress[r.MemberID], kmsg.NewPtrStreamsGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch, resp.HeartbeatIntervalMillis = r.MemberID, p.Epoch, int32(c.HeartbeatInterval.Milliseconds())
	resp.Status = g.statuses(u.member, delayed)
	if r.Version >= 1 {
		resp.TaskOffsetIntervalMillis = taskOffsetIntervalMillis
	}
	// A member that reports tasks other than its assigned ones may have missed the answer with its
	// assignment.
	if r.MemberEpoch == epochJoin || !before.Assigned.Same(p.Assigned) || r.owned != nil && !r.owned.Same(p.Assigned) {
		resp.ActiveTasks, resp.StandbyTasks, resp.WarmupTasks = p.Assigned.Rows(streams.Active), p.Assigned.Rows(streams.Standby), []kmsg.TaskIDs{}
	}
	e := g.currentEndpoints(m.topics())
	if resp.EndpointInformationEpoch = e.epoch; r.EndpointInformationEpoch != e.epoch {
		resp.PartitionsByUserEndpoint = e.rows
	}
	return StreamsAnswer{resp, g.layout.Missing}, nil
}

// streamsUpdate is the state that a valid heartbeat leads to, without assignments.
type streamsUpdate struct {
	member    *streamsMember
	topology  *streams.Topology
	layout    *streams.Layout
	inputs    streamsInputs
	shutdown  bool
	recordMax int
}

// update validates a heartbeat, without changing the group.
func (g *streamsGroup) update(r *StreamsHeartbeatRequest, topics Topics, c *config.StreamsGroups, recordMax int) (*streamsUpdate, error) {
	old := g.members[r.MemberID]
	if r.MemberEpoch == epochJoin && old == nil && len(g.members) >= c.MaxSize {
		return nil, kafka.ErrGroupMaxSizeReached.With("streams group %s has its maximum of %d members (group.streams.max.size)", g.id, c.MaxSize)
	}
	topology, err := g.topologyAfter(r, recordMax)
	if err != nil {
		return nil, err
	}
	u := &streamsUpdate{member: r.member(old), topology: topology, layout: g.layout, shutdown: r.ShutdownApplication,
		inputs: streamsInputs{hash: g.hash, validated: -1, standbys: c.StandbyReplicas}, recordMax: recordMax}
	outdated := g.layout == nil || recordMax != g.recordMax || topology != g.topology
	if outdated || g.stale || g.layout.Problem != nil {
		u.inputs.hash = topologyHash(topology, topics)
	}
	if outdated || u.inputs.hash != g.hash {
		u.layout = topology.Layout(topics.Partitions)
		if size := len(g.id) + tasksBytesMax(u.layout); size > recordMax {
			u.layout = &streams.Layout{Problem: streams.Statusf(streams.IncorrectlyPartitionedTopics,
				"The tasks need a record of up to %d bytes, the maximum is %d: increase max.message.bytes of __consumer_offsets.", size, recordMax)}
		}
	}
	if u.layout.Problem == nil {
		u.inputs.validated = topology.Epoch
	}
	if u.member != old {
		if size, limit := u.member.record(g.id).Size(), min(streamsMemberMax, recordMax); size > limit {
			return nil, kafka.ErrInvalidRequest.With("the IDs, endpoint and client tags of the member have %d bytes, the maximum is %d", size, limit)
		}
	}
	if r.MemberEpoch == epochJoin {
		return u, nil
	}
	return u, g.validateHeartbeat(r, u.layout)
}

func topologyHash(t *streams.Topology, topics Topics) int64 {
	h := fnv.New64a()
	for _, name := range t.Topics() {
		id, _ := topics.ID(name)
		_, _ = h.Write(kbin.AppendInt32(id[:], topics.Partitions(name)))
	}
	return int64(h.Sum64())
}

func delayKey(group string) coordinator.TimerKey {
	return coordinator.TimerKey{Kind: "streams delay", A: group}
}

// startStreams prepares a new or empty group for its first member. The delay lets the other threads
// of the application join before any of them restores state.
func (m *Machine) startStreams(tx *coordinator.Tx, g *streamsGroup, t *streams.Topology, delay time.Duration) {
	m.subscribing(tx, t.Inputs())
	if m.classics[g.id] != nil {
		m.removeGroup(tx, g.id)
	}
	m.groups[g.id], g.shutdown = g, ""
	if delay > 0 {
		tx.After(delayKey(g.id), delay, g.assign)
	}
}

// applyStreams applies an update. It writes the epoch first: if a failover keeps only some of the
// records, the next coordinator must still compute a new target.
func (m *Machine) applyStreams(tx *coordinator.Tx, g *streamsGroup, u *streamsUpdate) {
	mb, old := u.member, g.members[u.member.Member]
	if old != mb {
		g.put(mb, g.progress[mb.Member])
	}
	var why Rebalance
	switch {
	case old == nil:
		why = g.causes(mb.Member, "member joined")
	case old != mb:
		why = g.causes(mb.Member, "member changed its settings")
	case u.inputs.standbys != g.standbys:
		why.Cause = "streams.num.standby.replicas changed"
	case u.inputs != g.streamsInputs:
		why.Cause = "topics changed"
	}
	shutsDown := u.shutdown && g.shutdown == ""
	if shutsDown {
		g.shutdown = mb.Member
	}
	if g.streamsInputs = u.inputs; why.Cause != "" {
		g.startEpoch(m, tx, why)
	} else if shutsDown {
		tx.Append(g.epochRecord())
	}
	if u.topology != g.topology {
		tx.Append(topologyRecord(g.id, u.topology))
	}
	g.topology, g.layout, g.recordMax, g.stale = u.topology, u.layout, u.recordMax, false
	if old != mb {
		tx.Append(mb.record(g.id))
	}
}

func (mb *streamsMember) client() string { return clientOf(mb.clientID, mb.clientHost) }

// assign computes the target assignment of the group's epoch, unless it exists.
func (g *streamsGroup) assign(tx *coordinator.Tx) {
	if g.targetEpoch >= g.epoch {
		return
	}
	ids := g.order
	members := lists.Map(ids, func(id string) streams.Member {
		return streams.Member{Process: g.members[id].Process, Previous: g.targets[id]}
	})
	for i, target := range streams.Assign(g.topology, g.layout, members, g.standbys) {
		if id := ids[i]; !target.Same(g.targets[id]) {
			g.targets[id] = target
			tx.Append(g.targetRecord(id))
		}
	}
	g.targetEpoch = g.epoch
	tx.Append(g.targetEpochRecord())
}

func (m *Machine) reconcileStreams(tx *coordinator.Tx, g *streamsGroup, mb *streamsMember, owned streams.Tasks) {
	free := func(t streams.Task) bool { return g.holders.Free(mb.Holder, t) }
	next, changed := g.progress[mb.Member].Next(g.targetEpoch, g.targets[mb.Member], owned, free)
	if !changed {
		return
	}
	g.put(mb, next)
	tx.Append(g.progressRecord(mb.Member))
	m.watchTasks(tx, g, mb.Member)
	if g.state() == stateStable {
		m.history.end(tx, g.id, g.epoch)
	}
}

func (g *streamsGroup) statuses(mb *streamsMember, delayed bool) []streams.Status {
	all := []streams.Status{} // not nil, which tells the client that nothing has changed
	if mb.topologyEpoch < g.topology.Epoch {
		all = append(all, *streams.Statusf(streams.StaleTopology, "The member has topology epoch %d, the group %d.", mb.topologyEpoch, g.topology.Epoch))
	}
	if delayed {
		all = append(all, *streams.Statusf(streams.AssignmentDelayed, "The group waits for more members (streams.initial.rebalance.delay.ms)."))
	}
	if g.layout.Problem != nil {
		all = append(all, *g.layout.Problem)
	}
	if g.shutdown != "" {
		all = append(all, *streams.Statusf(streams.ShutdownApplication, "Member %.1000s has failed and asks the whole application to shut down.", g.shutdown))
	}
	return all
}

func (m *Machine) streamsLeave(tx *coordinator.Tx, g *streamsGroup, r *StreamsHeartbeatRequest) (StreamsAnswer, error) {
	if _, err := g.member(r.MemberID); err != nil {
		return StreamsAnswer{}, err
	}
	if r.ShutdownApplication {
		g.shutdown = cmp.Or(g.shutdown, r.MemberID)
	}
	m.removeMembers(tx, g, []string{r.MemberID}, causeLeft, "")
	resp := kmsg.NewPtrStreamsGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch, resp.Status = r.MemberID, epochLeave, []streams.Status{}
	return StreamsAnswer{StreamsGroupHeartbeatResponse: resp}, nil
}

// watchTasks sets the rebalance timeout for a member that has to give up tasks.
func (m *Machine) watchTasks(tx *coordinator.Tx, g *streamsGroup, member string) {
	if key := revokeKey(g.id, member); g.progress[member].State == streams.Unrevoked {
		m.removeAfter(tx, g, key, millis(g.members[member].rebalanceTimeout), "member did not revoke tasks in time", nil)
	} else {
		tx.Cancel(key)
	}
}
