package group

import (
	"maps"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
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
	id string
	streamsEpoch
	topology    *streams.Topology
	targetEpoch int32
	members     map[string]*streamsMember // immutable values
	targets     map[string]streams.Tasks
	progress    map[string]streams.Progress

	holders   streams.Holders
	layout    *streams.Layout // nil after a replay, until the first heartbeat
	recordMax int             // the size of a record with which layout was computed
	stale     bool            // the topics may have changed since layout was computed
	endpoints *endpoints      // nil if outdated
}

// streamsEpoch is the content of a record of streamsEpochKind.
type streamsEpoch struct {
	epoch int32
	streamsInputs
	shutdown string // the member that has asked all members to stop; "" for none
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
	return &streamsGroup{
		id: id, streamsEpoch: streamsEpoch{epoch: streamsFirstEpoch}, targetEpoch: streamsFirstEpoch,
		members: map[string]*streamsMember{}, targets: map[string]streams.Tasks{}, progress: map[string]streams.Progress{},
		holders: streams.Holders{},
	}
}

// put adds or replaces a member with its current assignment.
func (g *streamsGroup) put(mb *streamsMember, p streams.Progress) {
	if old := g.members[mb.Member]; old != nil {
		g.holders.Remove(old.Holder, g.progress[mb.Member])
	}
	if mb.endpoint != nil {
		g.endpoints = nil
	}
	g.members[mb.Member], g.progress[mb.Member] = mb, p
	g.holders.Add(mb.Holder, p)
}

func (g *streamsGroup) memberIDs() []string { return slices.Sorted(maps.Keys(g.members)) }

func (g *streamsGroup) checkMember(id string) error {
	if g.members[id] == nil {
		return kafka.ErrUnknownMemberID.With("Member %s is not a member of group %s.", id, g.id)
	}
	return nil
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
	return summary{groupType: streamsType, state: g.state(), assignor: streams.Assignor, epoch: g.epoch, members: len(g.members)}
}

func (g *streamsGroup) topicsChanged([]string) { g.stale = true }

func (g *streamsGroup) expiryBase(c *committed) (since int64, ok bool) { return c.commitTime, true }

func (g *streamsGroup) removable() bool { return len(g.members) == 0 }

func (g *streamsGroup) subscribesTo(topic string) bool {
	_, ok := g.topology.Reader(topic)
	return ok && len(g.members) > 0
}

func (g *streamsGroup) subscribed() []string {
	if len(g.members) == 0 {
		return nil
	}
	return g.topology.Inputs()
}

// validateCommit accepts an earlier member epoch for the tasks that the member already had in that
// epoch, because a heartbeat can overtake a commit.
func (g *streamsGroup) validateCommit(_ *Machine, r *Commit) error {
	if r.Generation < 0 && len(g.members) == 0 {
		return nil
	}
	if err := g.checkMember(r.MemberID); err != nil {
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

func (g *streamsGroup) validateFetch(memberID *string, memberEpoch int32) error {
	if err := g.checkMember(orEmpty(memberID)); err != nil {
		return err
	}
	return g.checkEpoch(*memberID, memberEpoch)
}

func (g *streamsGroup) checkEpoch(member string, epoch int32) error {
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
