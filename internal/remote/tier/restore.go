package tier

import (
	"context"
	"math"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

// Restore describes a new topic that gets a topic's restorable records, in the same way as a
// [Fork]. The source topic may have been deleted. Fork.Upload may be nil.
type Restore struct {
	Fork
	// Undeletes is true if the fork includes all deleted records that are still in the bucket
	// (backup.keep.ms). If false, the fork begins at the log start that the source had at the time
	// Fork.Before.
	Undeletes bool
	Copy      bool // the new topic has no tiered storage, so its objects are only a copy of its log
	DryRun    bool // nothing is written
}

// Restored describes one partition in the result of a restore.
type Restored struct {
	Tier metadata.Tier
	// Missing counts the requested offsets that cannot be restored: they are not in the bucket, or
	// they are before a gap that cannot be bridged (restore_gaps.go).
	Missing kafka.Offset
	// Outdated is true if the last records of a compacted log are missing, with any tombstones.
	Outdated bool
	// Transactions is true if the restored objects have transactions.
	Transactions bool
	// Compacted is true if compaction has removed values that were still current at the restore's
	// point in time.
	Compacted bool
	// Thinned is true if compaction has run on some of the restored offsets, at whatever time.
	Thinned bool
	Oldest  int64 // the largest timestamp of the first object; 0 or less if there is none
	// Shortened counts the offsets that are left out at the end, to keep transactions whole.
	Shortened kafka.Offset
	// Unmatched is true if the last commit markers do not name their transactions, which other
	// partitions may then lack.
	Unmatched bool
	// Skewed is true if records after the end were stamped or uploaded well before Fork.Before.
	Skewed bool
}

// Restore is like [Manager.Fork] for restorable records. The returned tiers have Loading set, so
// that the partitions serve no client until their leaders have loaded them.
func (m *Manager) Restore(ctx context.Context, r Restore) ([]Restored, error) {
	began := m.now().UnixMilli()
	spares := m.newSpares(ctx, r.Source.ID)
	all, err := eachPartition(ctx, m, &r.Fork, func(at *forkedPartition, ctx context.Context) (*restoring, error) {
		p := &restoring{forkedPartition: at}
		if r.Copy && at.from.Topic == r.Source.ID {
			p.spares = spares
			p.rebuilt = map[string][]format.Object{}
			p.unwritten = map[string][]byte{}
		}
		return p, p.locate(ctx, &r)
	})
	if err != nil {
		return nil, err
	}
	if err := m.keepTransactionsWhole(ctx, &r, all, began); err != nil {
		return nil, err
	}
	return eachPartition(ctx, m, &r.Fork, func(at *forkedPartition, ctx context.Context) (Restored, error) {
		p := all[at.from.Partition]
		err := p.finish(ctx, r.DryRun)
		return p.Restored, err
	})
}

// locate finds the offsets that the partition had at the time of the restore.
func (p *restoring) locate(ctx context.Context, r *Restore) (err error) {
	p.Restored, p.found, err = p.findRestorable(ctx, r)
	if err == nil && !p.found && r.Upload != nil {
		if err = p.upload(ctx); err == nil {
			p.Restored, p.found, err = p.findRestorable(ctx, r)
		}
	}
	if err != nil {
		return err
	}
	return p.survey(ctx)
}

// finish writes the partition's manifests.
func (p *restoring) finish(ctx context.Context, dryRun bool) (err error) {
	if err := p.useFillers(ctx, dryRun); err != nil {
		return err
	}
	switch {
	case p.Tier.Empty():
		p.Tier.Generation = 0
		return nil
	case dryRun:
		p.Tier.Manifest[0] = 1 // a placeholder: the controller checks that there is a manifest
		return nil
	case p.Shortened > 0:
		if err := p.survey(ctx); err != nil {
			return err
		}
	}
	p.Tier, err = p.write(ctx, p.Tier, p.open)
	return err
}

// restorable returns the source partition's current leader epoch and tier, and the notes of its
// deleted records.
func (p *forkedPartition) restorable(ctx context.Context, r *Restore) (epoch kafka.LeaderEpoch, old metadata.Tier, notes []format.Note, err error) {
	source := p.m.o.Metadata.Image().TopicOrRestorable(p.from.Topic)
	if source == nil {
		return 0, old, nil, kafka.ErrUnknownTopicOrPartition.With("topic %s is not kept any more", r.Source.Name)
	}
	meta := source.Partitions.At(p.from.Partition)
	if meta.Tier != nil {
		old = *meta.Tier
	}
	notes, err = p.restorableNotes(ctx, old)
	return meta.LeaderEpoch, old, notes, err
}

// findRestorable is like find, but includes the deleted records that can still be restored.
func (p *restoring) findRestorable(ctx context.Context, r *Restore) (got Restored, found bool, err error) {
	epoch, old, notes, err := p.restorable(ctx, r)
	if err != nil {
		return got, false, err
	}
	start, end := askedStart(r, old, notes), old.End
	runs, err := p.runs(ctx, old, notes, start)
	if err == nil {
		runs, err = p.bridge(r, runs)
	}
	if err != nil {
		return got, false, err
	}
	got.Tier = metadata.Tier{Start: end, End: end}
	for i := 0; i < len(runs) && !found; i++ {
		p.manifest, p.tier = runs[i], metadata.Tier{Start: max(start, runs[i].Start()), End: runs[i].End()}
		var at kafka.Offset
		if at, found, err = p.search(ctx); err != nil {
			return got, false, err
		}
		if found && at == p.tier.Start && i > 0 { // the time is in the gap of lost objects before runs[i], so use the run before it
			p.manifest = runs[i-1]
			end = max(at, got.Tier.End) // any record of the gap may be older than the time
			break
		}
		if got.Tier = (metadata.Tier{Start: p.tier.Start, End: at}); found {
			end = at
		}
	}
	p.tier = got.Tier
	got.Missing = end - start - (got.Tier.End - got.Tier.Start)
	got.Skewed = found && p.skewed
	got.Compacted = found && got.Tier.End < p.manifest.Compacted
	got.Tier.LeaderEpoch, got.Tier.Copy, got.Tier.Loading = epoch, r.Copy, true
	if !got.Tier.Empty() {
		got.Thinned = got.Tier.Start < p.manifest.Compacted
		got.Outdated = got.Tier.End < end && p.compacts(p.manifest)
		got.Transactions = slices.ContainsFunc(p.manifest.Objects, func(o format.Object) bool { return o.Transactions })
		got.Tier.Generation, got.Oldest = old.Generation, p.manifest.Objects[0].MaxTimestamp
	}
	return got, found, nil
}

// restorableNotes returns the notes (format.Note) that list the source's deleted records.
func (p *forkedPartition) restorableNotes(ctx context.Context, old metadata.Tier) ([]format.Note, error) {
	if old.Restorable == 0 {
		return nil, nil
	}
	notes, err := p.m.notes(ctx, p.from)
	return slices.DeleteFunc(notes, func(n format.Note) bool { return n.Start <= old.RestorableStart() || n.Start > old.Start }), err
}

// askedStart returns the first offset that a restore asks for.
func askedStart(r *Restore, old metadata.Tier, notes []format.Note) kafka.Offset {
	start := old.RestorableStart()
	switch {
	case r.Undeletes:
		return start
	case r.Before == math.MaxInt64:
		return old.Start
	}
	for _, n := range notes {
		if n.Time <= r.Before {
			start = n.Start
		}
	}
	return start
}

// runs returns the objects from start on that are still in the bucket, as one manifest for each
// contiguous run, in ascending order.
//
// The copy of a log without tiered storage may have been rewritten since a note was written. If
// compaction has meanwhile removed tombstones that followed the note's objects, joining old and new
// objects would bring deleted keys back, so a new run begins there.
func (p *forkedPartition) runs(ctx context.Context, old metadata.Tier, notes []format.Note, start kafka.Offset) (runs []*format.Manifest, err error) {
	sources, err := p.manifestsFrom(ctx, old, notes, start)
	if err != nil {
		return nil, err
	}
	prefix, sizes := format.PartitionPrefix(p.m.o.Metadata.Image().BucketDirectory(), p.from), map[string]int64{}
	for o, err := range p.m.o.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		sizes[o.Key] = o.Size
	}
	// Objects shared with another topic are not in the listing. They are protected from deletion
	// only until the copy's first rewrite.
	held := func(o format.Object) bool {
		return sizes[o.Key] == o.Size || !strings.HasPrefix(o.Key, prefix) && old.Generation == 0
	}
	var run *format.Manifest
	for _, m := range sources {
		objects, err := p.withRebuilt(ctx, m, sources, start, held)
		if err != nil {
			return nil, err
		}
		for _, o := range objects {
			switch {
			case o.End <= start || o.End > old.End:
				continue
			case run == nil || o.Start > run.End() || m.Deletes > max(run.End(), run.Deletes):
				run = &format.Manifest{}
				runs = append(runs, run)
			case o.End <= run.End():
				continue
			default:
				o.Start = run.End()
			}
			run.Objects, run.Deletes, run.Compacted = append(run.Objects, o), m.Deletes, m.Compacted
		}
	}
	return runs, nil
}

// manifestsFrom reads the manifests of deleted records (notes) with objects at or after the offset
// start, and then the partition's current manifest.
func (p *forkedPartition) manifestsFrom(ctx context.Context, old metadata.Tier, notes []format.Note, start kafka.Offset) ([]*format.Manifest, error) {
	notes = slices.DeleteFunc(slices.Clone(notes), func(n format.Note) bool { return n.Start <= start })
	all, prefix := make([]*format.Manifest, len(notes)+1), format.NotePrefix(p.m.o.Metadata.Image().BucketDirectory(), p.from)
	var group errgroup.Group
	group.SetLimit(forksMax)
	for i, n := range notes {
		group.Go(contain.Func(func() (err error) {
			if all[i], err = p.m.manifests.readAs(ctx, prefix+n.Name(), n.ID); isLost(err) { // Restored.Missing reports it
				all[i], err = &format.Manifest{}, nil
			}
			return err
		}))
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	// Skip what the notes cover: the current manifest's older manifests for those offsets may be
	// deleted.
	if len(notes) > 0 {
		start = notes[len(notes)-1].Start
	}
	m, err := p.m.objectsIn(ctx, p.from, old, start, old.End)
	if isLost(err) && old.Empty() {
		m, err = &format.Manifest{}, nil
	}
	all[len(notes)] = m
	return all, err
}

// load does one step of restoring a partition, in place of the uploads of an ordinary pass.
func (r *pass) load(ctx context.Context, topic *metadata.Topic) (more bool, err error) {
	tier := r.tier()
	if !tier.Loading {
		return false, nil
	}
	if ready, err := r.m.loader.Load(ctx, r.id, r.epoch); err != nil || !ready {
		return err == nil, err
	}
	if first := topic.Partitions.At(0).Tier; r.id.Partition > 0 && first != nil && first.Loading { // finish after partition 0, whose leader restores the groups
		return false, nil
	}
	next := tier
	next.Loading = false
	return false, r.move(ctx, tier, next, "the partition is restored")
}
