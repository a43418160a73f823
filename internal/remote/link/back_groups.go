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
	"chronik/internal/coord/group"
)

// groupOffset is a committed offset of this cluster, and its translation for the source.
type groupOffset struct {
	group, metadata string
	here, there     kafka.Offset
	share           bool // the start of a share group
	copied          bool // from the source, which has lost it since
}

// ownGroups returns the offsets to commit at the source, ascending in each partition. These are the
// offsets that clients have committed here, and copied offsets that the source no longer has: it
// drops a group some days after its last member. Other copied offsets are left out, because they
// would undo a reset at the source.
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
			all[n] = append(all[n], &groupOffset{group: id, metadata: string(o.Metadata), here: o.Offset, share: g.Share})
		}
	}
	if err := c.addDropped(ctx, all, nodes.Copied, namesOf(topics)); err != nil {
		return nil, err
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

// addDropped adds the copied offsets of selected groups that the source no longer has.
func (c *steps) addDropped(ctx context.Context, all map[Name][]*groupOffset, copies []ownOffsets, topics []string) error {
	scope := ScopeOf(c.link)
	copies = slices.DeleteFunc(copies, func(g ownOffsets) bool { return scope.skips(partGroups) || !scope.selectsGroup(string(g.ID)) })
	there := make([]*sourceGroup, len(copies))
	for i, g := range copies {
		if there[i] = (&sourceGroup{id: string(g.ID)}); g.Share {
			there[i].kind = group.ShareType
		}
	}
	c.source.readOffsets(ctx, there, topics, false)
	for i, g := range there {
		switch {
		case errors.Is(g.err, errNoAPI):
			continue
		case errors.Is(g.err, kerr.GroupAuthorizationFailed): // as if it had none, for which checkGroupsThere names the permission
		case g.err != nil:
			return fmt.Errorf("read the offsets of group %q at the source: %w", g.id, g.err)
		}
		kept := map[Name]bool{}
		for _, o := range g.offsets {
			kept[Name{o.Topic, o.Index}] = true
		}
		for _, o := range copies[i].Offsets {
			if n := (Name{o.Topic, o.Index}); !kept[n] {
				all[n] = append(all[n], &groupOffset{group: g.id, metadata: string(o.Metadata), here: o.Offset, share: g.isShare(), copied: true})
			}
		}
	}
	return nil
}

// commitThere commits translated offsets at the source. It moves no group backwards: the group
// may have run there since.
func (c *steps) commitThere(ctx context.Context, all map[Name][]*groupOffset) error {
	byGroup, shares := map[string]map[Name]*groupOffset{}, map[string]bool{}
	for n, offsets := range all {
		for _, o := range offsets {
			if byGroup[o.group] == nil {
				byGroup[o.group] = map[Name]*groupOffset{}
			}
			byGroup[o.group][n], shares[o.group] = o, o.share
		}
	}
	var topics []string
	for n := range all {
		topics = append(topics, n.Topic)
	}
	slices.Sort(topics)
	for _, id := range slices.Sorted(maps.Keys(byGroup)) {
		have, err := c.source.offsetsOf(ctx, id, shares[id], topics)
		if errors.Is(err, errNoAPI) {
			c.warn("the source has no share groups, so the offsets of group %q are not returned", id)
			continue
		} else if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return fmt.Errorf("read the offsets of group %q at the source: %w", id, err)
		}
		var offsets kadm.Offsets
		var moved []string
		for n, o := range byGroup[id] {
			if old, ok := have.Lookup(n.Topic, n.Index); !ok || old.At < 0 || old.At < int64(o.there) && !o.copied {
				offsets.Add(kadm.Offset{Topic: n.Topic, Partition: n.Index, At: int64(o.there), LeaderEpoch: -1, Metadata: o.metadata})
				moved = append(moved, fmt.Sprintf("%s %d as %d", n, o.here, o.there))
			} else if old.At > int64(o.there) {
				c.warn("group %q is further at the source than here, and keeps those offsets", id)
			}
		}
		if moved == nil {
			continue
		}
		if err = c.source.commit(ctx, id, shares[id], offsets); errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.NonEmptyGroup) {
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

// offsetsOf returns the offsets of a group in at least the topics, which are sorted.
func (s *Source) offsetsOf(ctx context.Context, id string, share bool, topics []string) (all kadm.Offsets, err error) {
	if !share {
		fetched, err := kadm.NewClient(s.Client).FetchOffsets(ctx, id)
		return fetched.Offsets(), err
	}
	starts, _, err := s.shareStarts(ctx, id, topics)
	for _, o := range starts {
		all.AddOffset(o.Topic, o.Index, int64(o.Offset), -1)
	}
	return all, err
}

func (s *Source) commit(ctx context.Context, id string, share bool, offsets kadm.Offsets) error {
	if share {
		return s.setShareStarts(ctx, id, offsets)
	}
	results, err := kadm.NewClient(s.Client).CommitOffsets(ctx, id, offsets)
	return cmp.Or(err, results.Error())
}
