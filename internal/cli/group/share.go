package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
)

const shareType = "share"

func describeShares(ctx context.Context, adm *kadm.Client, names []string, all *[]groupDescription, owners map[string]partitionOwners) error {
	if len(names) == 0 {
		return nil
	}
	described, err := adm.DescribeShareGroups(ctx, names...)
	failed := []error{err}
	for _, g := range described.Sorted() {
		if g.Err != nil {
			failed = append(failed, fmt.Errorf("describe group %s: %w", g.GroupID, g.Err))
			continue
		}
		d := groupDescription{Group: g.GroupID, Type: shareType, State: g.GroupState, Protocol: g.Assignor,
			Epoch: &g.GroupEpoch, Coordinator: g.Coordinator.NodeID, Members: []memberRow{}}
		assigned := partitionOwners{}
		for _, m := range g.Members {
			row := memberRow{ID: m.MemberID, Client: m.ClientID, Host: m.ClientHost, Epoch: &m.MemberEpoch}
			for topic, partitions := range m.Assignment {
				row.Partitions += len(partitions)
				assigned.add(topic, slices.Collect(maps.Keys(partitions)), "") // no member owns a partition
			}
			d.Members = append(d.Members, row)
		}
		*all, owners[g.GroupID] = append(*all, d), assigned
	}
	return errors.Join(failed...)
}

// fetchOffsets returns the committed offsets of groups, which for share groups are their starts.
func fetchOffsets(ctx context.Context, adm *kadm.Client, all []groupDescription) (kadm.FetchOffsetsResponses, map[string]kadm.ShareOffsets) {
	fetched, shares := kadm.FetchOffsetsResponses{}, map[string]kadm.ShareOffsets{}
	var others []string
	for _, g := range all {
		if g.Type != shareType {
			others = append(others, g.Group)
			continue
		}
		starts, err := fetchStarts(ctx, adm, g.Group)
		fetched[g.Group], shares[g.Group] = kadm.FetchOffsetsResponse{Fetched: asCommitted(starts), Err: err}, starts
	}
	maps.Copy(fetched, adm.FetchManyOffsets(ctx, others...))
	return fetched, shares
}

func fetchStarts(ctx context.Context, adm *kadm.Client, group string) (kadm.ShareOffsets, error) {
	described, err := adm.DescribeShareGroupOffsets(ctx, group)
	return described[group].Offsets, cmp.Or(err, described[group].Err)
}

func asCommitted(starts kadm.ShareOffsets) kadm.OffsetResponses {
	committed := kadm.OffsetResponses{}
	starts.Each(func(o kadm.ShareOffset) {
		committed.Add(kadm.OffsetResponse{Offset: kadm.Offset{Topic: o.Topic, Partition: o.Partition, At: o.StartOffset}, Err: o.Err})
	})
	return committed
}

// takeShareLag replaces the distances from the start with the coordinator's lag, which leaves out
// finished records.
func (g *groupDescription) takeShareLag(starts kadm.ShareOffsets) {
	g.TotalLag = 0
	for i := range g.Partitions {
		p := &g.Partitions[i]
		if o, ok := starts.Lookup(p.Topic, p.Partition); ok {
			p.Lag = min(p.Lag, o.Lag)
		}
		g.TotalLag += max(p.Lag, 0)
	}
}
