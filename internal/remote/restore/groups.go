package restore

import (
	"cmp"
	"math"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
	"chronik/internal/remote/backup"
)

// Reports list what exists, so a deletion shows only as an absence. That is proof only in the
// report of the group's coordinator (backup.Shards), and only for what is older than that report.
//
// Suppose that node 1 reports a group and dies. Node 2 takes the group over, and an operator
// deletes it. Node 1's report stays in the bucket, but node 2's later one overrules it.

// noteCoordinators sets s.coordinators.
func (s *source) noteCoordinators(all []*backup.Report) {
	latestFirst := func(a, b *backup.Report) int { return cmp.Compare(b.Complete(), a.Complete()) }
	s.coordinators = slices.SortedStableFunc(slices.Values(all), latestFirst)
}

// coordinatorOf returns the latest report that is complete for a group; nil if there is none.
func (s *source) coordinatorOf(group backup.Text) *backup.Report {
	for _, r := range s.coordinators {
		if r.Shards.Has(group) {
			return r
		}
	}
	return nil
}

// withoutOverruled returns a copy of a report without what the groups' coordinators know better.
func (s *source) withoutOverruled(r *backup.Report) *backup.Report {
	copied := *r
	copied.Groups = make([]backup.Group, 0, len(r.Groups))
	for _, g := range r.Groups {
		if latest := s.coordinatorOf(g.ID); latest != nil && latest != r {
			newer := func(o backup.Offset) bool { return o.Committed >= latest.Complete() }
			g.Offsets, g.Shares = lists.Filter(g.Offsets, newer), lists.Filter(g.Shares, newer)
		}
		if len(g.Offsets)+len(g.Shares) > 0 {
			copied.Groups = append(copied.Groups, g)
		}
	}
	return &copied
}

// knownUntil returns the value for backup.Group.Until; 0 if an absence proves nothing.
func (s *source) knownUntil(group backup.Text) int64 {
	if s.undecided[group] || s.damaged != "" { // an earlier backup lacks topics, and so their offsets
		return 0
	}
	if r := s.coordinatorOf(group); r != nil {
		return r.Complete()
	}
	// Below that level, the reports of all nodes together have every group.
	topic := s.img.Topic(kafka.OffsetsTopic)
	if topic == nil || s.img.Has(compat.StandbyState) {
		return 0
	}
	leader := topic.Partitions.At(coordinator.PartitionFor(string(group), topic.Partitions.Len())).Leader
	until := s.reporters[leader]
	outdates := func(r *backup.Report) bool { return r.Written-until > handOverMax.Milliseconds() }
	if slices.ContainsFunc(s.coordinators, outdates) {
		return 0
	}
	return until
}

// handOverMax is less than the time for which a former coordinator goes on reporting its groups. A
// report that is older than the others by more may be from before its node took the group over.
const handOverMax = 4 * time.Minute

// undecidedGroups returns the groups that lose an offset in limitToCut.
func undecidedGroups(c *backup.Cut, all []*backup.Report) map[backup.Text]bool {
	undecided := func(o backup.Offset) bool { return !o.Decision.IsZero() && !c.Has(o.Decision) && o.Before == nil }
	groups := map[backup.Text]bool{}
	for _, r := range all {
		for _, g := range r.Groups {
			if slices.ContainsFunc(g.Offsets, undecided) {
				groups[g.ID] = true
			}
		}
	}
	return groups
}

// withStarts adds offset 0 for the partitions that were added to a group's topics after its last
// report. Its coordinator would have committed these, so that the group skips no record.
func (s *source) withStarts(group backup.Text, offsets []backup.Offset) []backup.Offset {
	r := s.coordinatorOf(group)
	if r == nil || !s.known.hadMembers[group] {
		return offsets
	}
	var starts []backup.Offset
	for i, o := range offsets {
		topic := s.img.Topic(o.Topic)
		if topic == nil || o.State != nil || i > 0 && offsets[i-1].Topic == o.Topic {
			continue
		}
		for index := int32(topic.Partitions.Len()) - 1; index > o.Partition; index-- {
			if at, known := topic.Partitions.At(index).Created(); !known || at <= r.Shards.Metadata {
				break
			}
			start := backup.Offset{Topic: o.Topic, Partition: index, Committed: o.Committed, Marked: true}
			starts = append(starts, start)
		}
	}
	has := func(start backup.Offset) bool {
		_, found := slices.BinarySearchFunc(offsets, start, byPartition)
		return found
	}
	return mergeOffsets(offsets, slices.DeleteFunc(starts, has))
}

// GroupsUntil returns the time up to which all groups of the followed cluster are known, in
// milliseconds since 1970, and the node whose report limits it. It is 0 if that node has no report.
// Each live node counts, because it may have become a coordinator since the backup. GroupsUntil
// must not be called before Read.
func (f *Follower) GroupsUntil() (millis int64, node kafka.BrokerID) {
	millis = math.MaxInt64
	for b := range f.from.img.Brokers() {
		if reported := f.from.reporters[b.ID]; !b.Fenced && reported < millis {
			millis, node = reported, b.ID
		}
	}
	return millis, node
}
