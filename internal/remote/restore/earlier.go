package restore

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
)

// A restored cluster writes the records that it took from packs to packs of its own, which may take
// minutes. Suppose that it took 20 records of one partition, and is lost when its packs have 13,
// besides new records of another partition. Neither cluster's packs have everything, so a restore
// chooses for each partition. It never mixes them within one: packs that have not reached the end
// of what was taken over have nothing new.

// Earlier is an earlier owner of the directory, whose packs have more of some partitions than those
// of the replaced cluster.
type Earlier struct {
	Cluster string      `json:"cluster"`
	Packs   []finalPack `json:"packs"` // in the order of their times
	// Logs are these partitions. Later owners have deleted the records below Start, and have not
	// taken those from End on.
	Logs []backup.Log `json:"logs"`
	// Decided is that of the cut with which the packs were first used.
	Decided record.Decisions `json:"decided,omitempty"`

	logs map[kafka.TopicPartition]backup.Log
}

func partitionOf(l backup.Log) kafka.TopicPartition {
	return kafka.TopicPartition{Topic: ownership.ParseTopicID(l.Topic), Partition: l.Partition}
}

func indexLogs(logs []backup.Log) map[kafka.TopicPartition]backup.Log {
	all := make(map[kafka.TopicPartition]backup.Log, len(logs))
	for _, l := range logs {
		all[partitionOf(l)] = l
	}
	return all
}

// Commits reports whether the restore that first used the packs has kept a commit marker.
func (e *Earlier) Commits(m record.Marker) bool {
	return m.Decision.Cluster != record.ClusterSum(e.Cluster) || e.Decided.Has(m.Decision)
}

// EarlierOf returns the earlier owner whose packs have a partition, or nil. f may be nil.
func (f *FinalPacks) EarlierOf(id kafka.TopicPartition) *Earlier {
	if f == nil {
		return nil
	}
	for _, e := range f.Earlier {
		if e.logs == nil {
			e.logs = indexLogs(e.Logs)
		}
		if _, has := e.logs[id]; has {
			return e
		}
	}
	return nil
}

// IsEarlier reports whether a cluster is among f.Earlier. f may be nil.
func (f *FinalPacks) IsEarlier(cluster string) bool {
	return f != nil && slices.ContainsFunc(f.Earlier, func(e *Earlier) bool { return e.Cluster == cluster })
}

// AllObjects returns the packs of f.Earlier, followed by Objects.
func (f *FinalPacks) AllObjects() (all []format.PackObject) {
	for _, e := range f.Earlier {
		all = append(all, objectsOf(e.Packs)...)
	}
	return append(all, f.Objects()...)
}

// FirstRecent returns the position of the first object that is among its cluster's RecentPacks.
func FirstRecent(objects []format.PackObject) int {
	n := 0
	for n < len(objects) && objects[n].Cluster == objects[0].Cluster {
		n++
	}
	return n - RecentPacks
}

// Limit removes from a pack's index what a restore must not take from it. f may be nil.
func (f *FinalPacks) Limit(p *format.Pack) {
	if f == nil {
		return
	}
	earlier := f.IsEarlier(p.Cluster)
	elsewhere := func(id kafka.TopicPartition) bool {
		if e := f.EarlierOf(id); e != nil {
			return e.Cluster != p.Cluster
		}
		return earlier
	}
	p.Entries = slices.DeleteFunc(p.Entries, func(e format.PackEntry) bool { return elsewhere(e.Partition) })
	p.Ends = slices.DeleteFunc(p.Ends, func(e format.PackEnd) bool { return elsewhere(e.Partition) })
	if !earlier {
		f.Inherited.Limit(p)
		return
	}
	taken := func(id kafka.TopicPartition) backup.Log { return f.EarlierOf(id).logs[id] }
	p.Entries = slices.DeleteFunc(p.Entries, func(e format.PackEntry) bool { return e.End > taken(e.Partition).End })
	for i := range p.Ends {
		e := &p.Ends[i]
		l := taken(e.Partition)
		e.End = min(e.End, l.End)
		e.Start = min(e.Start, e.End)
		e.LogStart = max(e.LogStart, l.Start)
	}
}

// narrow returns the earlier owners with only some logs, each within the given bounds.
func narrow(all []*Earlier, logs map[kafka.TopicPartition]backup.Log) (left []*Earlier) {
	for _, e := range all {
		next := &Earlier{Cluster: e.Cluster, Packs: e.Packs, Decided: e.Decided}
		for _, l := range e.Logs {
			if bounds, ok := logs[partitionOf(l)]; ok {
				l.Start = max(l.Start, bounds.Start)
				l.End = min(l.End, bounds.End)
				next.Logs = append(next.Logs, l)
			}
		}
		if len(next.Logs) > 0 {
			left = append(left, next)
		}
	}
	return left
}

// takenLogs returns the ends of Result.Ends. Their starts are of no use here, because those of
// tiered logs are where the disks begin.
func takenLogs(ends []backup.Log) map[kafka.TopicPartition]backup.Log {
	logs := indexLogs(ends)
	for id, l := range logs {
		l.Start = 0
		logs[id] = l
	}
	return logs
}

// finalPacks returns the packs that a restore of the saved cluster uses.
func (s *source) finalPacks(ctx context.Context, c *ownership.Chain) (*FinalPacks, error) {
	final, err := packsOf(ctx, c.Bucket, c.Directory, s.saved.Owner())
	switch {
	case err != nil:
		return nil, err
	case !s.takesEarlier:
		final.Earlier = nil
	case s.taken != nil && len(final.listing.Packs) > 0:
		final.Earlier, err = s.findEarlier(ctx, c, final)
	}
	return final, err
}

// findEarlier returns FinalPacks.Earlier for the saved cluster's own packs.
func (s *source) findEarlier(ctx context.Context, c *ownership.Chain, own *FinalPacks) ([]*Earlier, error) {
	before := &FinalPacks{}
	result, err := before.inherit(ctx, c.Bucket, c.Directory, s.saved.Owner())
	// The list of these packs, or a backup, is damaged. The cluster's own packs need neither.
	if err != nil && !bucket.IsError(err) {
		return nil, ctx.Err()
	}
	// Without a cut, the times of the transactions have decided which to abort, and Earlier.Commits
	// cannot repeat that.
	if err != nil || len(before.Packs) == 0 || before.Cut == nil && len(result.Aborted) > 0 {
		return nil, err
	}
	has, err := own.published(ctx, c.Bucket)
	if err != nil {
		return nil, err
	}
	had, err := before.published(ctx, c.Bucket)
	if err != nil {
		return nil, err
	}
	recent, err := own.recentRanges(ctx, c.Bucket)
	if err != nil {
		return nil, err
	}
	last := &Earlier{Cluster: before.Objects()[0].Cluster, Packs: before.Packs}
	if before.Cut != nil {
		last.Decided = before.Cut.Decided
	}
	lacking := map[kafka.TopicPartition]backup.Log{}
	repeated := map[kafka.TopicPartition]Ranges{} // what the restore would no longer take from own
	for _, l := range result.Ends {
		id := partitionOf(l)
		l.Start = logStartIn(has[id])
		end, lacks := s.lacksTaken(l, has[id], had[id], recent[id])
		if !lacks {
			continue
		}
		l.Start = max(l.Start, s.reportedStart(l))
		lacking[id] = l
		if from := max(s.img.TierOf(id).End, l.Start); from < end {
			repeated[id] = Ranges{{Start: from, End: end}}
		}
		if before.EarlierOf(id) == nil {
			last.Logs = append(last.Logs, l)
		}
	}
	if err := before.subtractIntact(ctx, c.Bucket, repeated); err != nil {
		return nil, err
	}
	for id := range repeated { // only the cluster's own packs still have some of these records
		delete(lacking, id)
	}
	return narrow(append(before.Earlier, last), lacking), nil
}

// subtractIntact removes from wanted the offsets that the packs have, and the partitions that are
// left without any. Like a survey, it reads the records themselves only up to surveyBytesMax.
func (f *FinalPacks) subtractIntact(
	ctx context.Context, b bucket.Bucket, wanted map[kafka.TopicPartition]Ranges,
) error {
	objects := f.AllObjects()
	var size int64
	for _, o := range objects {
		size += o.Size
	}
	var mu sync.Mutex
	checks := func(id kafka.TopicPartition) bool {
		mu.Lock()
		defer mu.Unlock()
		return size <= surveyBytesMax && wanted[id] != nil
	}
	done := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(wanted) == 0
	}
	reads, ctx := errgroup.WithContext(ctx)
	if size <= surveyBytesMax {
		reads.SetLimit(recordReadsAtOnce)
	} else {
		reads.SetLimit(findsAtOnce)
	}
	for _, o := range objects {
		if done() {
			break
		}
		reads.Go(contain.Func(func() error {
			pack, damaged, err := readIntact(ctx, b, o, checks)
			for try := 1; try < WrongMax && damaged && err == nil; try++ {
				pack, damaged, err = readIntact(ctx, b, o, checks)
			}
			if errors.Is(err, bucket.ErrNotFound) {
				return nil
			}
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			f.Limit(pack)
			for _, e := range pack.Entries {
				if rest := wanted[e.Partition].without(Ranges{{Start: e.Start, End: e.End}}); len(rest) > 0 {
					wanted[e.Partition] = rest
				} else {
					delete(wanted, e.Partition)
				}
			}
			return nil
		}))
	}
	return reads.Wait()
}

// recordReadsAtOnce is the least result of surveysAtOnce, and so fits into any node's memory.
const recordReadsAtOnce = 2

// reportedStart returns the start of a log that the saved cluster took over, according to its
// reports. Only these show a deletion if the leader has stored no pack since.
func (s *source) reportedStart(taken backup.Log) kafka.Offset {
	reported := s.known.logs[place{taken.Topic, taken.Partition}]
	if reported.LeaderEpoch <= taken.LeaderEpoch { // it is from the takeover; see takenLogs
		return 0
	}
	return min(reported.Start, taken.End)
}

// lacksTaken reports whether the saved cluster has records of a log that it took over only in an
// earlier owner's packs. has is what its own packs state, had what the earlier ones state, and
// recent is from recentRanges. If so, end is how far its own objects reach.
func (s *source) lacksTaken(taken backup.Log, has, had []Packed, recent rangesByEpoch) (end kafka.Offset, lacks bool) {
	id := partitionOf(taken)
	p := s.img.Partition(id)
	if p == nil || !s.img.HasTier(s.img.TopicByID(id.Topic)) {
		return 0, false
	}
	// After a lossy election, the log may have other records at these offsets. An election that the
	// backup lacks may have been lossy.
	elected := func(x Packed) bool { return s.lacksElection(p, x.Log.LeaderEpoch) }
	if p.LastLoss() > taken.LeaderEpoch || s.elected[id] || slices.ContainsFunc(has, elected) {
		return 0, false
	}
	end = max(s.img.TierOf(id).End, taken.Start)
	for _, x := range has {
		end = max(end, x.End)
	}
	if len(has) > 0 {
		byEpoch := func(a, b Packed) int { return cmp.Compare(a.Log.LeaderEpoch, b.Log.LeaderEpoch) }
		latest := slices.MaxFunc(has, byEpoch)
		if latest.Log.End > latest.End {
			end = recent.usable().reach(end)
		}
	}
	return end, end < taken.End && slices.ContainsFunc(had, func(x Packed) bool { return x.Log.End > end })
}

// lacksElection reports whether a leader epoch is from an election after the backup. The backup
// that ends a restore or promotion also lacks the next rise of the epochs, which elects nobody.
func (s *source) lacksElection(p *metadata.Partition, epoch kafka.LeaderEpoch) bool {
	promoted := s.img.Follows() != "" && epoch == p.LeaderEpoch+metadata.PromotedEpochs
	return epoch > p.LeaderEpoch && !promoted
}

// rangesByEpoch has the offsets that each leader of a partition has written to some packs.
type rangesByEpoch map[kafka.LeaderEpoch]leaderRanges

type leaderRanges struct {
	first  kafka.Offset // the start of the leader's first entry, which may be damaged
	intact Ranges
}

// with adds an entry's offsets, and returns the set. r may be nil.
func (r rangesByEpoch) with(e *format.PackEntry) rangesByEpoch {
	if r == nil {
		r = rangesByEpoch{}
	}
	l, known := r[e.LeaderEpoch]
	if !known || e.Start < l.first {
		l.first = e.Start
	}
	l.intact = l.intact.With(e.Start, e.End)
	r[e.LeaderEpoch] = l
	return r
}

// usable returns the offsets that a restore can take: those of each leader up to where a later
// leader's begin.
func (r rangesByEpoch) usable() (all Ranges) {
	for _, epoch := range slices.Sorted(maps.Keys(r)) {
		all = all.within(0, r[epoch].first)
		for _, x := range r[epoch].intact {
			all = all.With(x.Start, x.End)
		}
	}
	return all
}

// recentRanges returns the offsets in the RecentPacks, which a restore takes even if no pack states
// them.
func (f *FinalPacks) recentRanges(
	ctx context.Context, b bucket.Bucket,
) (map[kafka.TopicPartition]rangesByEpoch, error) {
	all := map[kafka.TopicPartition]rangesByEpoch{}
	var mu sync.Mutex
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(findsAtOnce)
	objects := f.Objects()
	for _, o := range objects[max(FirstRecent(objects), 0):] {
		reads.Go(contain.Func(func() error {
			pack, _, err := readIntact(ctx, b, o, func(kafka.TopicPartition) bool { return false })
			if errors.Is(err, bucket.ErrNotFound) {
				return nil
			}
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			for _, e := range pack.Entries {
				all[e.Partition] = all[e.Partition].with(&e)
			}
			return nil
		}))
	}
	return all, reads.Wait()
}

// logStartIn returns a partition's log start according to its packs.
func logStartIn(packs []Packed) (start kafka.Offset) {
	for _, p := range packs {
		start = max(start, p.Log.Start)
	}
	return start
}

// published returns the ranges of the finalPacks.
func (s *source) published(ctx context.Context, c *ownership.Chain) (map[kafka.TopicPartition][]Packed, error) {
	final, err := s.finalPacks(ctx, c)
	if err != nil {
		return nil, err
	}
	return final.published(ctx, c.Bucket)
}

// Published returns the offset ranges that a promotion finds in packs. It must not be called before
// Read.
func (f *Follower) Published(ctx context.Context) (map[kafka.TopicPartition][]Packed, error) {
	return f.from.published(ctx, f.chain)
}
