package group

import (
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
)

const (
	// streamsType is the type and the protocol type of streams groups.
	streamsType = "streams"
	// stateNotReady is the state of a streams group whose topics are missing or do not fit.
	stateNotReady = "NotReady"
	// notReadyFilter is Kafka's name for that state in the filter of ListGroups.
	notReadyFilter = "not_ready"
	// streamsFirstEpoch is the epoch before the first member, which has an empty target assignment.
	streamsFirstEpoch = 1
)

// streamsGroup is the group of a Kafka Streams application (KIP-1071). Its epochs work like those
// of a consumerGroup, but it assigns tasks. No field is stored in two kinds of records, so a replay
// depends only on the last record of each key.
type streamsGroup struct {
	memberTable[*streamsMember] // the members are immutable
	streamsInputs
	shutdown string // the member that has asked all members to stop; "" for none

	topology *streams.Topology
	targets  map[string]streams.Tasks
	progress map[string]streams.Progress

	holders   streams.Holders
	layout    *streams.Layout // nil after a replay, until the first heartbeat
	recordMax int             // the size of a record with which layout was computed
	endpoints *endpoints      // nil if outdated
}

// streamsInputs are the inputs of a target assignment other than the members.
type streamsInputs struct {
	hash      int64 // of the IDs and partition counts of the topology's topics
	validated int32 // the topology's epoch if the topics fit it, otherwise -1
	standbys  int
}

// streamsMember is a stream thread's description of itself.
type streamsMember struct {
	streams.Holder
	rack             *string
	clientID         string
	clientHost       string
	rebalanceTimeout int32 // milliseconds
	topologyEpoch    int32
	endpoint         *endpoint
	tags             map[string]string
}

func newStreamsGroup(id string) *streamsGroup {
	g := &streamsGroup{targets: map[string]streams.Tasks{}, progress: map[string]streams.Progress{}, holders: streams.Holders{}}
	g.init(id, &streamsKinds)
	g.epoch = streamsFirstEpoch
	return g
}

// put adds or replaces a member with its current assignment.
func (g *streamsGroup) put(mb *streamsMember, p streams.Progress) {
	if old := g.members[mb.Member]; old != nil {
		g.holders.Remove(old.Holder, g.progress[mb.Member])
	}
	if mb.endpoint != nil {
		g.endpoints = nil
	}
	g.setMember(mb.Member, mb)
	g.progress[mb.Member] = p
	g.holders.Add(mb.Holder, p)
}

func (g *streamsGroup) remove(member string) {
	if mb := g.members[member]; mb != nil {
		g.holders.Remove(mb.Holder, g.progress[member])
	}
	g.deleteMember(member)
	delete(g.targets, member)
	delete(g.progress, member)
	g.endpoints = nil
}

func (g *streamsGroup) startEpoch(m *Machine, tx *coordinator.Tx, why Rebalance) {
	g.epoch, g.endpoints = g.epoch+1, nil
	tx.Append(g.epochRecord())
	m.history.begin(tx, g.id, g.epoch, why)
}

func (g *streamsGroup) ready() bool { return g.validated == g.topology.Epoch }

func (g *streamsGroup) state() string {
	switch {
	case len(g.members) == 0:
		return stateEmpty
	case !g.ready():
		return stateNotReady
	case g.epoch > g.targetEpoch:
		return stateAssigning
	}
	for id := range g.members { // in any order
		if !g.progress[id].Reached(g.targetEpoch) {
			return stateReconciling
		}
	}
	return stateStable
}

func (g *streamsGroup) summary() summary {
	return summary{streamsType, streamsType, g.state(), len(g.members)}
}

func (g *streamsGroup) topicsChanged([]string) { g.stale = true }

func (g *streamsGroup) subscribesTo(topic string) bool {
	_, ok := g.topology.Reader(topic)
	return ok && len(g.members) > 0
}

// validateCommit accepts an earlier member epoch for the tasks that the member already had in that
// epoch, because a heartbeat can overtake a commit.
func (g *streamsGroup) validateCommit(r *Commit) error {
	if _, err := g.member(r.MemberID); err != nil {
		return err
	}
	p := g.progress[r.MemberID]
	switch {
	case r.Version < 9:
		return kafka.ErrUnsupportedVersion.With("members of a streams group need OffsetCommit version 9 or later")
	case r.Generation >= p.Epoch:
		return g.checkEpoch(r.MemberID, r.Generation)
	}
	for i := range r.Topics {
		subtopology, read := g.topology.Reader(r.Topics[i].Name)
		for j := range r.Topics[i].Partitions {
			since, held := p.Holds(streams.Task{Subtopology: subtopology, Partition: r.Topics[i].Partitions[j].Partition})
			if !read || !held || r.Generation < since {
				return g.checkEpoch(r.MemberID, r.Generation)
			}
		}
	}
	return nil
}

func (g *streamsGroup) checkEpoch(member string, epoch int32) error {
	if _, err := g.member(member); err != nil {
		return err
	}
	if current := g.progress[member].Epoch; epoch != current {
		return kafka.ErrStaleMemberEpoch.With("member epoch %d does not match the member epoch %d of %s", epoch, current, member)
	}
	return nil
}

// streamsLimits returns the current configuration of a streams group, including its overrides.
func (s *Service) streamsLimits(group string) config.StreamsGroups {
	own := s.opts.Store.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: group})
	return s.opts.Config.Load().ResolveStreamsGroup(own)
}
