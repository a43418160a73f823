package backup

import (
	"context"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
)

var sharesRPC = peer.RPC[*Group, peer.None]{Method: peer.CopyShares, Request: peer.JSON[Group](), Response: peer.Empty}

// lastChange returns the latest time of the offsets; -1 without any.
func lastChange(offsets ...[]Offset) int64 {
	last := int64(-1)
	for _, o := range slices.Concat(offsets...) {
		last = max(last, o.Committed)
	}
	return last
}

// splitShares moves a share group's states from Offsets to Shares. If the group ID was reused for
// another type of group, the reports have both kinds, and the newer kind wins.
func (g *Group) splitShares() {
	g.Shares = slices.DeleteFunc(slices.Clone(g.Offsets), func(o Offset) bool { return o.State == nil })
	g.Offsets = slices.DeleteFunc(g.Offsets, func(o Offset) bool { return o.State != nil })
	if len(g.Shares) == 0 || lastChange(g.Offsets) > lastChange(g.Shares) {
		g.Shares = nil
	} else {
		g.Offsets = nil
	}
}

// sharesLeft says why a cluster does not get the source's share groups; nil if it does.
func (s *source) sharesLeft(img *metadata.Image) []string {
	if err := group.CheckShares(img); err != nil && s.known.shares {
		return []string{fmt.Sprintf("states of share groups: %v", err)}
	}
	return nil
}

// makeRoom deletes the local group with g's ID if exactly one of the two is a share group, so that
// g can be stored. It returns false if the local group must stay: it has members, or was changed
// more recently.
func (n *Node) makeRoom(ctx context.Context, g Group) (bool, error) {
	v, exists, err := n.Groups.View(ctx, string(g.ID))
	if err != nil || !exists || (v.Type == group.ShareType) == (g.Shares != nil) {
		return err == nil, err
	}
	if own := groupOf(&v); len(v.Members) > 0 || lastChange(own.Offsets, own.Shares) > lastChange(g.Offsets, g.Shares) {
		return false, nil
	}
	_, err = n.Groups.Delete(v.Group).Wait(ctx)
	return err == nil, err
}

// followShares stores the states of a share group that this node coordinates.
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
