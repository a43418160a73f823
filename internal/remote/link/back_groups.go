package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// groupOffset is a committed offset of this cluster, and its translation for the source.
type groupOffset struct {
	group, metadata string
	here, there     kafka.Offset
}

// ownGroups returns this cluster's committed offsets in the topics, ascending in each partition.
func (c *steps) ownGroups(ctx context.Context, img *metadata.Image, topics []linkedTopic) (map[Name][]*groupOffset, error) {
	all, coordinators := map[Name][]*groupOffset{}, map[kafka.BrokerID]bool{}
	if t := img.Topic(kafka.OffsetsTopic); t != nil {
		for p := range t.Partitions.All() {
			coordinators[p.Leader] = true
		}
	}
	names := namesOf(topics)
	for node := range coordinators {
		response, err := c.Call(ctx, node, kmsg.NewPtrListGroupsRequest())
		if err == nil {
			err = kerr.ErrorForCode(response.(*kmsg.ListGroupsResponse).ErrorCode)
		}
		if err != nil {
			return nil, fmt.Errorf("list the groups of node %d: %w", node, err)
		}
		for _, g := range response.(*kmsg.ListGroupsResponse).Groups {
			req := kmsg.NewPtrOffsetFetchRequest()
			req.Version, req.Group = 7, g.Group // no topics: all
			response, err := c.Call(ctx, node, req)
			if err == nil {
				err = kerr.ErrorForCode(response.(*kmsg.OffsetFetchResponse).ErrorCode)
			}
			if err != nil {
				return nil, fmt.Errorf("read the offsets of group %q: %w", g.Group, err)
			}
			for _, t := range response.(*kmsg.OffsetFetchResponse).Topics {
				if _, ok := slices.BinarySearch(names, t.Topic); !ok {
					continue
				}
				if g.GroupState != "Empty" {
					c.warn("group %q still has members here, whose later commits are not returned", g.Group)
				}
				for _, p := range t.Partitions {
					if n := (Name{t.Topic, p.Partition}); p.Offset >= 0 {
						all[n] = append(all[n], &groupOffset{group: g.Group, metadata: *cmp.Or(p.Metadata, new("")), here: kafka.Offset(p.Offset)})
					}
				}
			}
		}
	}
	for _, offsets := range all {
		slices.SortFunc(offsets, func(a, b *groupOffset) int { return cmp.Compare(a.here, b.here) })
	}
	return all, nil
}

// commitThere commits translated offsets at the source. It moves no group backwards: a group that
// has stayed at the source has only an old copy of its offsets here.
func (c *steps) commitThere(ctx context.Context, all map[Name][]*groupOffset) error {
	byGroup := map[string]map[Name]*groupOffset{}
	for n, offsets := range all {
		for _, o := range offsets {
			if byGroup[o.group] == nil {
				byGroup[o.group] = map[Name]*groupOffset{}
			}
			byGroup[o.group][n] = o
		}
	}
	admin := kadm.NewClient(c.source.Client)
	for _, id := range slices.Sorted(maps.Keys(byGroup)) {
		have, err := admin.FetchOffsets(ctx, id)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return fmt.Errorf("read the offsets of group %q at the source: %w", id, err)
		}
		var offsets kadm.Offsets
		var moved []string
		for n, o := range byGroup[id] {
			if old, ok := have.Lookup(n.Topic, n.Index); !ok || old.At < int64(o.there) {
				offsets.Add(kadm.Offset{Topic: n.Topic, Partition: n.Index, At: int64(o.there), LeaderEpoch: -1, Metadata: o.metadata})
				moved = append(moved, fmt.Sprintf("%s %d as %d", n, o.here, o.there))
			} else if old.At > int64(o.there) {
				c.warn("group %q is further at the source than here, and keeps those offsets", id)
			}
		}
		if moved == nil {
			continue
		}
		results, err := admin.CommitOffsets(ctx, id, offsets)
		if err = cmp.Or(err, results.Error()); errors.Is(err, kerr.UnknownMemberID) {
			return refusal("group %q has members at the source; stop them, and repeat the command", id)
		} else if err != nil {
			return fmt.Errorf("commit the offsets of group %q at the source: %w", id, err)
		}
		slices.Sort(moved)
		c.did("committed the offsets of group %q at the source: %s", id, some(moved))
	}
	return nil
}
