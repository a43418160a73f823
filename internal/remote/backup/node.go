package backup

import (
	"context"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/group"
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
}

// Report returns the partitions that this node leads and the groups that it coordinates; see
// Options.Report.
func (n *Node) Report(ctx context.Context) (Local, bool) {
	leased := n.Replicas.LeaseValid()
	emptied := n.Store.Image().Level() >= SaveLevel // older releases would report emptied logs as lost
	var logs []Log
	for _, p := range n.Replicas.Partitions() {
		s, err := p.Bounds(kafka.NoLeaderEpoch)
		if err == nil && (s.HighWatermark > s.LogStart || emptied && s.LogStart > 0) {
			id := p.ID()
			logs = append(logs, Log{Topic: id.Topic.Hex(), Name: p.Topic(), Partition: id.Partition,
				LeaderEpoch: s.LeaderEpoch, Start: s.LogStart, End: s.HighWatermark})
		}
	}
	var groups []Group
	views, loaded := n.Groups.LoadedViews(ctx)
	for _, v := range views {
		if g := groupOf(&v); g.Offsets != nil || g.Shares != nil {
			groups = append(groups, g)
		}
	}
	elsewhere := func(group string) bool {
		leader := n.Groups.LeaderOf(group)
		return leader != kafka.NoLeader && leader != n.ID
	}
	local := Local{Logs: logs, Groups: groups, Loaded: loaded, Elsewhere: elsewhere}
	return local, leased && n.Replicas.LeaseValid()
}

// OffsetsWithin returns the offsets of this node's groups as of a cut that has the transactions in
// set, and the partitions of __consumer_offsets that it has read.
func (n *Node) OffsetsWithin(ctx context.Context, set record.Decisions) (groups []Group, partitions []int32, err error) {
	views, partitions, err := n.Groups.OffsetsWithin(ctx, set)
	for _, v := range views {
		groups = append(groups, groupOf(&v))
	}
	return groups, partitions, err
}

func offsetOf(v *group.OffsetView) Offset {
	o := Offset{Topic: v.Topic, Partition: v.Partition, Offset: v.Offset, Metadata: Text(v.Metadata), Committed: v.Committed.UnixMilli(), Decision: v.Decision}
	if v.Before != nil {
		o.Before = new(offsetOf(v.Before))
	}
	return o
}

func groupOf(v *group.View) Group {
	g := Group{ID: Text(v.Group)}
	for _, o := range v.Offsets {
		g.Offsets = append(g.Offsets, offsetOf(&o))
	}
	for _, s := range v.Shares {
		g.Shares = append(g.Shares, Offset{Topic: s.Topic, Partition: s.Partition,
			Offset: s.State.End, State: s.State.AppendTo(nil), Committed: max(s.Written.UnixMilli(), 0)})
	}
	return g
}
