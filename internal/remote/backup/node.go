package backup

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
)

// Node gives backups access to state that is not in the metadata: the ends of this node's logs, and
// the offsets of its groups. A node without a bucket needs one too, because it may coordinate a
// restored group.
type Node struct {
	ID       kafka.BrokerID
	Store    metadata.Store
	Replicas *replica.Manager
	Groups   *group.Service
	Peers    peer.Endpoint // nil on a node without a cluster listener
	Clock    clock.Clock
	Codecs   *record.Codecs // the node's; may be nil

	cache blockCache
}

// Report returns the partitions that this node leads and the groups that it coordinates; see
// [Reporter].
func (n *Node) Report(ctx context.Context) (Local, bool) {
	leased := n.Replicas.LeaseValid()
	var logs []Log
	for _, p := range n.Replicas.Partitions() {
		s, err := p.Bounds(kafka.NoLeaderEpoch)
		if err == nil && (s.HighWatermark > s.LogStart || s.LogStart > 0) {
			id := p.ID()
			logs = append(logs, Log{Topic: id.Topic.Hex(), Name: p.Topic(), Partition: id.Partition,
				LeaderEpoch: s.LeaderEpoch, Start: s.LogStart, End: s.HighWatermark})
		}
	}
	local := n.encodedGroups(ctx)
	local.Logs = logs
	local.Elsewhere = func(group string) bool {
		leader := n.Groups.LeaderOf(group)
		return leader != kafka.NoLeader && leader != n.ID
	}
	return local, leased && n.Replicas.LeaseValid()
}

// OffsetsWithin returns the offsets of this node's groups as they would be if only the transactions
// in set (those of a [Cut]) were committed, and the partitions of __consumer_offsets that it has
// read.
func (n *Node) OffsetsWithin(ctx context.Context, set record.Decisions) (groups []Group, partitions []int32, err error) {
	views, partitions, err := n.Groups.OffsetsWithin(ctx, set)
	for _, v := range views {
		groups = append(groups, groupOf(&v))
	}
	return groups, partitions, err
}

func offsetOf(v *group.OffsetView) Offset {
	o := Offset{Topic: v.Topic, Partition: v.Partition, Offset: v.Offset, Metadata: Text(v.Metadata), Committed: v.Committed.UnixMilli(), Decision: v.Decision}
	o.Marked = v.Marked
	if !v.TopicID.IsZero() {
		o.TopicID = v.TopicID.Hex()
	}
	if v.Before != nil {
		o.Before = new(offsetOf(v.Before))
	}
	return o
}

func groupOf(v *group.View) Group {
	g := Group{ID: Text(v.Group), HadMembers: v.HadMembers && len(v.Offsets) > 0}
	for _, o := range v.Offsets {
		g.Offsets = append(g.Offsets, offsetOf(&o))
	}
	for _, s := range v.Shares {
		g.Shares = append(g.Shares, Offset{Topic: s.Topic, TopicID: s.TopicID.Hex(), Partition: s.Partition,
			Offset: s.State.End, State: s.State.AppendTo(nil), Committed: max(s.Written.UnixMilli(), 0)})
	}
	return g
}

// commitVersion is the version of OffsetCommit by whose rules followed offsets are committed.
const commitVersion = 9

var followRPC = peer.RPC[*Group, peer.None]{
	Method: peer.FollowOffsets, Request: peer.JSON[Group](), Response: peer.Empty,
}

// Serve registers the handlers for calls that Follow makes from other nodes.
func (n *Node) Serve() {
	if n.Peers == nil {
		return
	}
	follow := func(ctx context.Context, _ peer.Identity, g *Group) (peer.None, error) {
		return peer.None{}, n.followHere(ctx, *g)
	}
	followRPC.Handle(n.Peers, follow)
	sharesRPC.Handle(n.Peers, follow)
}

// coordinator returns the broker that coordinates a group.
func (n *Node) coordinator(ctx context.Context, g Group) (kafka.BrokerID, error) {
	id, err := n.Groups.Coordinator(ctx, string(g.ID))
	if err == nil && id == kafka.NoLeader {
		err = kafka.ErrCoordinatorNotAvailable.With("group %s has no coordinator", g.ID)
	}
	return id, err
}

func (o Offset) message() kmsg.OffsetCommitRequestTopicPartition {
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	p.Partition, p.Offset, p.LeaderEpoch = o.Partition, int64(o.Offset), -1
	if o.Metadata != "" {
		p.Metadata = (*string)(&o.Metadata)
	}
	return p
}

// committed returns the offsets of a group that this node coordinates, and whether the group has
// members.
func (n *Node) committed(ctx context.Context, id string) (map[place]group.OffsetView, bool, error) {
	v, _, err := n.Groups.View(ctx, id)
	offsets := map[place]group.OffsetView{}
	for _, o := range v.Offsets {
		offsets[place{o.Topic, o.Partition}] = o
	}
	return offsets, len(v.Members) > 0, err
}

// Follow takes a group's offsets from the followed cluster and commits them at the group's
// coordinator in this cluster.
func (n *Node) Follow(ctx context.Context, g Group) error {
	coordinator, err := n.coordinator(ctx, g)
	if err != nil {
		return err
	}
	if coordinator == n.ID {
		return n.followHere(ctx, g)
	}
	rpc := followRPC
	if g.Shares != nil {
		rpc = sharesRPC
	}
	_, err = rpc.Call(ctx, n.Peers, coordinator, &g)
	return err
}

// renewAfter is the age at which a followed offset is committed again, so that the offset does not
// expire in this cluster while the group has members in the followed cluster.
const renewAfter = 12 * time.Hour

// followHere makes a group that this node coordinates match the followed cluster's.
func (n *Node) followHere(ctx context.Context, g Group) error {
	if err := n.Store.Barrier(ctx); err != nil { // the topics may be new
		return err
	}
	if n.Store.Image().Follows() == "" {
		return kafka.ErrInvalidRequest.With("this cluster follows no other one any more: group %s keeps its offsets", g.ID)
	}
	ok, err := n.makeRoom(ctx, g)
	switch {
	case ok && g.Shares != nil:
		err = n.followShares(ctx, g)
	case ok:
		err = n.followOffsets(ctx, g)
	}
	if err != nil || g.Until == 0 && !g.HadMembers {
		return err
	}
	has := map[place]bool{}
	for _, o := range slices.Concat(g.Offsets, g.Shares) {
		has[place{o.Topic, o.Partition}] = true
	}
	_, err = n.Groups.Match(&group.Original{
		Group: string(g.ID), HadMembers: g.HadMembers, Until: g.Until, TakingOver: n.Store.Image().Promotes() != "",
		Has: func(topic string, partition int32) bool { return has[place{topic, partition}] },
	}).Wait(ctx)
	return err
}

// followOffsets commits a group's offsets. The later of two commits wins, whichever cluster it was
// made in. While the group has members in this cluster, the members' commits win.
func (n *Node) followOffsets(ctx context.Context, g Group) error {
	have, active, err := n.committed(ctx, string(g.ID))
	if err != nil {
		return err
	}
	img, now := n.Store.Image(), n.Clock.Now()
	c := &group.Commit{Group: string(g.ID), Version: commitVersion, Generation: -1, RetentionMillis: -1, Copied: true}
	c.Followed = true
	for _, o := range g.Offsets {
		at := o.Committed
		if old, ok := have[place{o.Topic, o.Partition}]; ok && active {
			continue
		} else if ok {
			was := old.Committed.UnixMilli()
			same := old.Offset == o.Offset && old.Metadata == string(o.Metadata)
			switch {
			case at >= was && (!same || old.Marked && !o.Marked):
			case at == was-1 && !same && old.Followed: // the same commit, capped at a log that has shrunk
			case same && o.Marked && !old.Marked && old.Followed: // it was copied before the level was raised
				at = max(at, was)
			case same && now.Sub(old.Committed) > renewAfter:
				at = now.UnixMilli()
			case same && c.Followed && !old.Followed: // it was copied before the level was raised
				at = was
			default:
				continue
			}
		}
		topic := img.Topic(o.Topic)
		if topic == nil {
			continue
		}
		if last := len(c.Topics) - 1; last < 0 || c.Topics[last].Name != o.Topic {
			c.Topics = append(c.Topics, group.CommitTopic{Name: o.Topic, ID: topic.ID})
		}
		t := &c.Topics[len(c.Topics)-1]
		t.Partitions, t.Times = append(t.Partitions, o.message()), append(t.Times, at)
		t.Marked = append(t.Marked, o.Marked)
	}
	return n.commit(ctx, c)
}

// Followed returns the groups of this node that have something from [Node.Follow], and the number
// of partitions of __consumer_offsets that it has searched.
func (n *Node) Followed(ctx context.Context) (groups []Text, shards int) {
	ids, shards := n.Groups.Followed(ctx)
	return lists.Map(ids, func(id string) Text { return Text(id) }), shards
}

// commit commits the offsets and returns the first error of the request or of a partition.
func (n *Node) commit(ctx context.Context, c *group.Commit) error {
	if len(c.Topics) == 0 {
		return nil
	}
	return n.Groups.CommitAll(ctx, c)
}

var sharesRPC = peer.RPC[*Group, peer.None]{Method: peer.CopyShares, Request: peer.JSON[Group](), Response: peer.Empty}

// LastChange returns the latest time of the offsets; -1 without any.
func LastChange(offsets ...[]Offset) int64 {
	last := int64(-1)
	for _, o := range slices.Concat(offsets...) {
		last = max(last, o.Committed)
	}
	return last
}

// makeRoom deletes the local group with g's ID if one of the two is a share group and the other is
// not, so that g can be stored. It returns false if the local group must stay: it has members, or
// was changed more recently.
func (n *Node) makeRoom(ctx context.Context, g Group) (bool, error) {
	v, exists, err := n.Groups.View(ctx, string(g.ID))
	if err != nil || !exists || (v.Type == group.ShareType) == (g.Shares != nil) {
		return err == nil, err
	}
	if own := groupOf(&v); len(v.Members) > 0 || LastChange(own.Offsets, own.Shares) > LastChange(g.Offsets, g.Shares) {
		return false, nil
	}
	_, err = n.Groups.Delete(v.Group).Wait(ctx)
	return err == nil, err
}

// followShares stores a share group's states from the followed cluster. This node must be the
// group's coordinator.
func (n *Node) followShares(ctx context.Context, g Group) error {
	c := &group.ShareCopy{Group: string(g.ID), Current: func(kafka.TopicID) bool { return n.Store.Image().Follows() != "" }}
	for _, o := range g.Shares {
		state, err := share.DecodeState(o.State)
		if err != nil {
			return fmt.Errorf("partition %s/%d: %w", o.Topic, o.Partition, err)
		}
		if topic := n.Store.Image().Topic(o.Topic); topic != nil {
			c.States = append(c.States, group.CopiedShare{
				Partition: topic.TopicPartition(o.Partition), State: state.Below(max(o.Offset, 0)), Written: o.Committed})
		}
	}
	_, err := n.Groups.CopyShares(c).Wait(ctx)
	return err
}
