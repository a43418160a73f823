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

	"chronik/internal/base/kafka"
)

// groupOffset is a committed offset of this cluster, and its translation for the source.
type groupOffset struct {
	group, metadata string
	here, there     kafka.Offset
}

// ownGroups returns the offsets that clients have committed here in the topics, ascending in each
// partition. An offset that is only a copy stays out: it would undo a reset at the source.
func (c *steps) ownGroups(ctx context.Context, topics []linkedTopic) (map[Name][]*groupOffset, error) {
	nodes, err := c.s.survey(ctx, surveyRequest{Groups: true, Topics: namesOf(topics)})
	if err != nil {
		return nil, fmt.Errorf("read the offsets of groups: %w", err)
	}
	all, scope := map[Name][]*groupOffset{}, ScopeOf(c.link)
	var unselected, withMembers []string
	for _, g := range nodes.Own {
		id := string(g.ID)
		if scope.skips(partGroups) || !scope.selectsGroup(id) { // the source's group may be another one
			unselected = append(unselected, id)
			continue
		}
		if g.Members {
			withMembers = append(withMembers, id)
		}
		for _, o := range g.Offsets {
			n := Name{o.Topic, o.Index}
			all[n] = append(all[n], &groupOffset{group: id, metadata: string(o.Metadata), here: o.Offset})
		}
	}
	if unselected != nil {
		c.warn("the link does not select these groups, and does not return their offsets: %s", someOf(unselected))
	}
	if withMembers != nil {
		c.warn("these groups still have members here, whose later commits are not returned: %s", someOf(withMembers))
	}
	for _, offsets := range all {
		slices.SortFunc(offsets, func(a, b *groupOffset) int { return cmp.Compare(a.here, b.here) })
	}
	return all, nil
}

// commitThere commits translated offsets at the source. It moves no group backwards: the group
// may have run there since.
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
			return refusal("group %q has members at the source; stop them", id)
		} else if errors.Is(err, kerr.GroupAuthorizationFailed) {
			return refusal("the link's login lacks READ on group %q at the source; allow that", id)
		} else if err != nil {
			return fmt.Errorf("commit the offsets of group %q at the source: %w", id, err)
		}
		slices.Sort(moved)
		c.did("committed the offsets of group %q at the source: %s", id, some(moved))
	}
	return nil
}
