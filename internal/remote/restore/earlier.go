package restore

import (
	"context"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// A restored cluster writes the records that it took from packs to packs of its own, which may take
// minutes. Suppose that it took 20 records of one partition, and is lost when its packs have 13,
// besides new records of another partition. Neither cluster's packs have everything, so the next
// restore reads both. Those of the earlier cluster count only as far as its successor took them,
// and with the same cut, so that their transactions end as they did before.

// Earlier is an earlier owner of the directory, whose packs have records that those of the replaced
// cluster lack.
type Earlier struct {
	Cluster string      `json:"cluster"`
	Packs   []finalPack `json:"packs"` // in the order of their times
	// Logs are these partitions, as later owners took them. They have deleted the records below
	// Start.
	Logs []backup.Log `json:"logs"`
	// Decided is that of the cut with which the packs were first used.
	Decided record.Decisions `json:"decided,omitempty"`
}

func partitionOf(l backup.Log) kafka.TopicPartition {
	return kafka.TopicPartition{Topic: ownership.ParseTopicID(l.Topic), Partition: l.Partition}
}

// Commits reports whether the restore that first used the packs has kept a commit marker.
func (e *Earlier) Commits(m record.Marker) bool {
	return m.Decision.Cluster != record.ClusterSum(e.Cluster) || e.Decided.Has(m.Decision)
}

// Owner returns the earlier owner with a cluster ID, or nil. f may be nil.
func (f *FinalPacks) Owner(cluster string) *Earlier {
	if f == nil {
		return nil
	}
	if i := slices.IndexFunc(f.Owners, func(e *Earlier) bool { return e.Cluster == cluster }); i >= 0 {
		return f.Owners[i]
	}
	return nil
}

// AllObjects returns the packs of f.Owners, followed by Objects.
func (f *FinalPacks) AllObjects() (all []format.PackObject) {
	for _, e := range f.Owners {
		all = append(all, objectsOf(e.Packs)...)
	}
	return append(all, f.Objects()...)
}

// Limit removes the partitions that are not needed from an earlier owner's pack. f may be nil.
func (f *FinalPacks) Limit(p *format.Pack) {
	if f.Owner(p.Cluster) == nil {
		return
	}
	needless := func(id kafka.TopicPartition) bool { return f.facts[id].Takeovers[p.Cluster].End == 0 }
	p.Entries = slices.DeleteFunc(p.Entries, func(e format.PackEntry) bool { return needless(e.Partition) })
	p.Ends = slices.DeleteFunc(p.Ends, func(e format.PackEnd) bool { return needless(e.Partition) })
}

// narrow returns the earlier owners with only those logs that a later one has taken in turn.
func narrow(all []*Earlier, logs map[kafka.TopicPartition]backup.Log) (left []*Earlier) {
	for _, e := range all {
		next := &Earlier{Cluster: e.Cluster, Packs: e.Packs, Decided: e.Decided}
		for _, l := range e.Logs {
			if taken, ok := logs[partitionOf(l)]; ok {
				taken.Start = max(l.Start, taken.Start)
				taken.End = min(l.End, taken.End)
				taken.Gaps = slices.Concat(l.Gaps, taken.Gaps)
				next.Logs = append(next.Logs, taken)
			}
		}
		if len(next.Logs) > 0 {
			left = append(left, next)
		}
	}
	return left
}

// takenLogs returns Result.Ends by partition. Their starts are of no use here, because those of
// tiered logs are where the disks begin.
func takenLogs(ends []backup.Log) map[kafka.TopicPartition]backup.Log {
	logs := make(map[kafka.TopicPartition]backup.Log, len(ends))
	for _, l := range ends {
		l.Start = 0
		logs[partitionOf(l)] = l
	}
	return logs
}

// findEarlier returns FinalPacks.Owners, given the saved cluster's own packs in s.packs.
func (s *source) findEarlier(ctx context.Context, c *ownership.Chain) ([]*Earlier, error) {
	before := &FinalPacks{}
	result, err := before.inherit(ctx, c.Bucket, c.Directory, s.saved.Owner())
	// The list of these packs, or a backup, is damaged. The cluster's own packs need neither.
	if err != nil && !bucket.IsError(err) {
		return nil, ctx.Err()
	}
	// Earlier.Commits cannot repeat it if the times of transactions have decided which to abort.
	if err != nil || len(before.Packs) == 0 || before.Cut == nil && !before.NeedsCut && len(result.Aborted) > 0 {
		return nil, err
	}
	last := &Earlier{Cluster: before.Objects()[0].Cluster, Packs: before.Packs}
	if before.Cut != nil {
		last.Decided = before.Cut.Decided
	}
	lacking := takenLogs(result.Ends)
	for _, l := range result.Ends {
		id := partitionOf(l)
		own := history.Choose(history.Facts{Packed: s.packs[id], Base: history.Stored(nil, s.img.TierOf(id).End)})
		if s.img.Partition(id) == nil || !s.img.HasTier(s.img.TopicByID(id.Topic)) || own.End >= l.End {
			delete(lacking, id)
			continue
		}
		// Only a report shows a deletion if the leader has stored no pack since.
		l.Start = 0
		if reported := s.known.logs[place{l.Topic, l.Partition}]; reported.LeaderEpoch > l.LeaderEpoch {
			l.Start = min(reported.Start, l.End)
		}
		lacking[id] = l
		last.Logs = append(last.Logs, backup.Log{Topic: l.Topic, Partition: l.Partition, End: l.End})
	}
	return narrow(append(before.Owners, last), lacking), nil
}
