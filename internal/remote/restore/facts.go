package restore

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// This file gathers the facts from which package history chooses each partition's log. The packs
// are the same for all who read them. The rest is stored with their list, so that the nodes of a
// restore know what its dry run knew.

// knownLog is what the reports and the backup say about a partition.
type knownLog struct {
	backup.Log
	history.Elections
}

// readPacks sets s.final to the packs that a restore of the saved cluster uses, and s.packs to
// what the newest ones say.
func (s *source) readPacks(ctx context.Context, c *ownership.Chain) (err error) {
	if s.final, err = packsOf(ctx, c.Bucket, c.Directory, s.saved.Owner()); err != nil {
		return err
	}
	f := s.final
	if f.Inherited == nil {
		f.NeedsCut = s.needsCut()
	}
	if s.taken != nil && len(f.listing.Packs) > 0 {
		if s.packs, err = f.published(ctx, c.Bucket); err != nil {
			return err
		}
		if f.Owners, err = s.findEarlier(ctx, c); err != nil {
			return err
		}
	}
	for topic := range s.topics() {
		for p := range topic.Partitions.All() {
			l := s.known.logs[place{topic.ID.Hex(), p.Index}]
			l.Topic, l.Partition, l.Name = topic.ID.Hex(), p.Index, ""
			if s.img.HasTier(topic) {
				elections := history.ElectionsOf(s.img, topic.TopicPartition(p.Index))
				f.Known = append(f.Known, knownLog{Log: l, Elections: elections})
			}
		}
	}
	f.index()
	s.packs, err = f.published(ctx, c.Bucket)
	return err
}

// index prepares Facts.
func (f *FinalPacks) index() {
	f.facts = map[kafka.TopicPartition]history.Facts{}
	inherited := f.Inherited != nil && f.Inherited.Ends != nil && len(f.Packs) > 0
	owners := f.Owners
	if inherited {
		owners = append(slices.Clip(owners), &Earlier{
			Cluster: objectsOf(f.Packs[:1])[0].Cluster, Logs: slices.Collect(maps.Values(takenLogs(f.Inherited.Ends))),
		})
	}
	for _, k := range f.Known {
		reported := &history.Source{Writer: history.Writer{Epoch: k.LeaderEpoch}, Lineage: k.Lineage}
		reported.Log.End = k.End
		facts := history.Facts{Others: []*history.Source{reported}, Elections: k.Elections}
		if inherited { // nothing counts of a log that Ends lacks
			facts.Takeovers = map[string]history.Takeover{owners[len(owners)-1].Cluster: {}}
		}
		f.facts[partitionOf(k.Log)] = facts
	}
	for _, e := range owners {
		for _, l := range e.Logs {
			taken := history.Takeover{Lineage: l.Lineage, Start: l.Start, End: l.End}
			for _, gap := range l.Gaps {
				taken.Gaps = taken.Gaps.With(gap[0], gap[1])
			}
			facts := f.facts[partitionOf(l)]
			if facts.Takeovers == nil {
				facts.Takeovers = map[string]history.Takeover{}
			}
			facts.Takeovers[e.Cluster] = taken
			f.facts[partitionOf(l)] = facts
		}
	}
}

// Facts returns what is known of a partition apart from its packs and its segment objects.
func (f *FinalPacks) Facts(id kafka.TopicPartition) history.Facts { return f.facts[id] }

// plan returns the log that a restore makes of a partition's segment objects and packs. own is what
// this cluster has of that log, or nil.
func (s *source) plan(id kafka.TopicPartition, own *backup.Log) *history.Plan {
	f, tier := s.final.Facts(id), s.img.TierOf(id)
	f.Packed = s.packs.Current(id)
	f.Base = history.Stored(tier.Epochs.All(), tier.End)
	if s.inPacks != nil && s.inPacks.copies[id] != nil {
		f.Base = history.Stored(s.inPacks.copies[id], tier.End)
	}
	if own != nil && len(own.Lineage) > 0 {
		// The markers that this cluster has added are in no history.
		theirs := history.EndOf(own.Lineage, own.LeaderEpoch-metadata.PromotedEpochs/4)
		f.Base = history.Stored(own.Lineage, min(own.End, theirs))
	}
	return history.Choose(f)
}

// reached returns the latest known bounds of the original log, and when they were reported.
func (s *source) reached(id kafka.TopicPartition, plan *history.Plan) (l backup.Log, written int64) {
	at := place{id.Topic.Hex(), id.Partition}
	l, written = s.known.logs[at], s.times[at]
	l.End = min(l.End, history.EndOf(plan.Lineage, l.LeaderEpoch)) // an election has cut off the rest
	if packs := s.packs.Current(id); len(packs) > 0 && packs[0].Epoch >= l.LeaderEpoch {
		last := packs[0] // earlier leaders have outdated bounds
		if end := min(last.Log.End, history.EndOf(plan.Lineage, last.Epoch)); end > l.End {
			l = backup.Log{LeaderEpoch: last.Epoch, Start: last.Log.Start, End: end}
			written = cmp.Or(last.Written, written)
		}
	}
	if off := s.offline[id]; off.End > l.End && off.LeaderEpoch >= l.LeaderEpoch {
		l = off
	}
	if tier := s.img.TierOf(id); !tier.Empty() && tier.End > l.End && len(plan.Doubtful) == 0 {
		l.Start, l.End, written = max(l.Start, tier.Start), tier.End, s.saved.Written
	}
	return l, written
}
