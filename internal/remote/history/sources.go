package history

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

// Writer is a partition's leader in one epoch.
type Writer struct {
	Cluster string // empty unless the source is in packs
	Epoch   kafka.LeaderEpoch
}

// Source is what is known of one log: from its leader's packs or report, from segment objects, or
// on a standby's disk.
type Source struct {
	Writer
	Lineage  Lineage              // empty in older packs, and if a linked cluster has no epochs
	Log      metadata.OffsetRange // its start, and the committed end that it has reached at least
	Intact   Ranges               // the offsets in packs
	Promised metadata.OffsetRange // the range that its node's newest pack states
	Written  int64                // the time of that pack, in milliseconds since 1970; 0 without one

	first kafka.Offset // the start of its first entry, which may be damaged
}

// Stored returns the source for records that cannot be changed, and end at an offset.
func Stored(l Lineage, end kafka.Offset) *Source {
	l = l.EpochsIn(0, end)
	return &Source{Writer: Writer{Epoch: lastEpoch(l)}, Lineage: l, Log: metadata.OffsetRange{End: end}}
}

// sealed reports whether the lineage also holds for the records that the log has yet to get. A
// linked topic's leader has no epoch of its own, and does not know its source's next one.
func (s *Source) sealed() bool { return lastEpoch(s.Lineage) == s.Epoch }

// Packs has each partition's sources in packs, the newest first. It grows with the writers and the
// gaps, but not with the packs, which may be added in any order, and more than once.
type Packs map[kafka.TopicPartition][]*Source

// Current returns a partition's sources, unless no node's newest pack names it. The partition is
// then no longer published, and its records are leftovers: nothing says which were deleted since.
func (all Packs) Current(id kafka.TopicPartition) []*Source {
	if !slices.ContainsFunc(all[id], func(s *Source) bool { return s.Written > 0 }) {
		return nil
	}
	return all[id]
}

func (all Packs) source(id kafka.TopicPartition, w Writer) *Source {
	list := all[id]
	i := 0
	for ; i < len(list) && list[i].Epoch >= w.Epoch; i++ {
		if list[i].Writer == w {
			return list[i]
		}
	}
	all[id] = slices.Insert(list, i, &Source{Writer: w, first: noEnd})
	return all[id][i]
}

// Add adds a pack's lineages and entries. damaged may be nil.
func (all Packs) Add(pack *format.Pack, damaged func(*format.PackEntry) bool) {
	for _, e := range pack.Ends {
		s := all.source(e.Partition, Writer{pack.Cluster, e.LeaderEpoch})
		if lastEpoch(e.Lineage) > lastEpoch(s.Lineage) {
			s.Lineage = deepen(slices.Clone(e.Lineage), s.Lineage)
		}
		s.Lineage = deepen(s.Lineage, e.Lineage)
		// A node that does not know the log's end, such as a former leader, says "there may be
		// more" with one more offset. If that record exists, the leader's next report has it.
		if e.HighWatermark == e.End+1 {
			e.HighWatermark = e.End
		}
		s.Log.Start = max(s.Log.Start, e.LogStart)
		s.Log.End = max(s.Log.End, e.HighWatermark)
	}
	for i := range pack.Entries {
		e := &pack.Entries[i]
		s := all.source(e.Partition, Writer{pack.Cluster, e.LeaderEpoch})
		s.first = min(s.first, e.Start)
		s.Log.End = max(s.Log.End, e.End)
		if damaged == nil || !damaged(e) {
			s.Intact = s.Intact.With(e.Start, e.End)
		}
	}
}

// AddNewest is like Add, for the newest pack of a node. Only its ends are promises, because the
// records that earlier packs have stated may have been deleted since.
func (all Packs) AddNewest(pack *format.Pack, damaged func(*format.PackEntry) bool) {
	all.Add(pack, damaged)
	for _, e := range pack.Ends {
		s := all.source(e.Partition, Writer{pack.Cluster, e.LeaderEpoch})
		s.Promised = metadata.OffsetRange{Start: e.Start, End: e.End}
		s.Written = pack.Written
	}
}

// ElectionsOf returns what some metadata know of a partition, which must exist.
func ElectionsOf(img *metadata.Image, id kafka.TopicPartition) Elections {
	p, tier := img.Partition(id), img.TierOf(id)
	e := Elections{Last: p.LeaderEpoch, Loss: max(p.LastLoss(), 0), LostFrom: p.LostFrom()}
	if img.Follows() != "" { // the backup that ends a restore lacks the next rise, which elects nobody
		e.Last += metadata.PromotedEpochs
	}
	if !tier.Copy || tier.LeaderEpoch >= e.Loss { // the elected leader has these records
		e.LostFrom = max(e.LostFrom, tier.End)
	}
	e.Kept = img.KeptLoss(id)
	e.Erased = e.Kept > 0 && !slices.ContainsFunc(img.CutOffsOf(id.Topic), func(d metadata.DroppedTier) bool {
		return d.Restorable.HasRecordsOf(id.Partition)
	})
	return e
}
