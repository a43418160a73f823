package publish

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/store"
)

// skipBytes limits how many bytes a new leader publishes although they are already in uploaded
// segments (the tier). Publishing them lets a standby continue its logs without a gap. From this
// size on they are skipped: the standby then restarts its log at the tier's end, and drops its
// local records.
const skipBytes = 64 << 20

// begin loads this node's state from the packs (format.Pack) that it has written earlier, at
// startup and whenever the directory or the cluster ID changes.
func (r *Publisher) begin(ctx context.Context, at place) error {
	if r.place == at {
		return nil
	}
	packs, err := r.list(ctx, format.PackPrefix(at.directory, at.cluster, r.o.Broker))
	if err != nil {
		return err
	}
	partitions, last, empty := map[kafka.TopicPartition]*progress{}, int64(0), false
	var groups []*group
	var ends []format.PackEnd
	if len(packs) > 0 {
		slices.SortFunc(packs, byTime)
		last = packs[len(packs)-1].Time
		pack, err := r.openNewest(ctx, packs) // if all are damaged, they are deleted with the next group
		if err != nil {
			return err
		}
		if pack != nil {
			empty, ends = len(pack.Entries) == 0 && pack.Written == last, pack.Ends
			g := newGroup(min(packs[0].Time, r.now().UnixMilli()), 0) // the clock may have been set back
			g.last, g.earlier = last, true
			g.records = len(packs) > 1 || !empty
			for _, e := range pack.Ends {
				g.need(e.Partition, e.End)
				partitions[e.Partition] = formerlyLed(e, r.now())
			}
			groups = append(groups, g)
		}
	}
	r.audit.begin(packs, empty)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.over, r.current = nil, time.UnixMilli(last)
	r.resumed = 0
	r.place, r.last, r.empty, r.ends, r.groups, r.mu.partitions = at, last, empty, ends, groups, partitions
	return nil
}

// openNewest reads the index of the last pack that is not damaged; nil if there is none.
func (r *Publisher) openNewest(ctx context.Context, packs []format.PackObject) (*format.Pack, error) {
	for _, o := range slices.Backward(packs) {
		if pack, err := r.open(ctx, o); pack != nil || err != nil {
			return pack, err
		}
	}
	return nil, nil
}

// open reads the index of a pack; nil if the pack is damaged, in which case other packs and the
// tier must suffice.
func (r *Publisher) open(ctx context.Context, o format.PackObject) (*format.Pack, error) {
	pack, err := format.OpenPack(bucket.NewReader(ctx, r.o.Bucket, o.Key), o.Size)
	if err == nil || bucket.IsError(err) {
		return pack, err
	}
	r.log.Error("ignoring a damaged pack", "object", o.Key, "error", err)
	return nil, nil
}

// resolve finds the offset at which to continue publishing each partition that this node has begun
// to lead.
func (r *Publisher) resolve(ctx context.Context, img *metadata.Image) error {
	r.mu.Lock()
	unknown := r.sortedLocked(func(x *progress) bool { return x.p != nil && !x.known() })
	r.mu.Unlock()
	if len(unknown) == 0 {
		return nil
	}
	// Save a backup first. A restore finds uploads that are newer than its backup only for tiered
	// topics, not for the copies of other topics' logs.
	if slices.ContainsFunc(unknown, func(x *progress) bool { return x.copied }) {
		if err := r.o.Backups.SaveUpTo(ctx, img.Offset()); err != nil {
			return err
		}
	}
	published, err := r.readEnds(ctx, unknown)
	if err != nil {
		return err
	}
	r.leaveBacklogs(img, unknown, published)
	for _, x := range unknown {
		// Ignore packs from before a jump of the leader epochs by `chronik tier claim`. They may be
		// incomplete: the bucket was lost, or belonged to another cluster.
		ends := slices.DeleteFunc(published[x.id], func(e format.PackEnd) bool { return x.epoch-e.LeaderEpoch >= metadata.PromotedEpochs })
		from, err := x.continuation(ends)
		if err != nil {
			r.setState(x, coverage.Unknown)
			r.warn(x, err)
			continue
		}
		// A standby gives up its log for the new copy only on proof that the bucket has all
		// records.
		if x.copied && x.dropped > 0 && from.state == coverage.Current {
			if err := r.o.Uploads.Upload(x.id); err != nil {
				r.log.Debug("cannot close a segment for its upload", "partition", x.id, "error", err)
			}
		}
		r.mu.Lock()
		x.state = from.state
		x.start, x.end = from.start, from.end
		x.next = from.end
		x.since = img.Offset()
		x.inherited = from.inherited
		if x.known() {
			x.dropped = 0
		}
		r.mu.Unlock()
		if x.copied && x.end > x.tier.End && x.mayBeCompacted() { // an earlier leader may have published compacted records
			r.noteCompacted(x)
		}
		// Other nodes wrote these packs, but this node now has to get their records uploaded in
		// segments.
		if x.end > x.tier.End {
			r.group().need(x.id, x.end)
		}
	}
	return nil
}

// readEnds returns the published ranges of partitions, according to each node's newest pack
// (format.Pack).
func (r *Publisher) readEnds(ctx context.Context, of []*progress) (map[kafka.TopicPartition][]format.PackEnd, error) {
	wanted := byPartition(of)
	for attempt := 0; ; attempt++ {
		published, err := r.tryEnds(ctx, wanted)
		if !errors.Is(err, bucket.ErrNotFound) || attempt == 3 { // a node deletes packs without records when it has written the next one
			return published, err
		}
	}
}

func (r *Publisher) tryEnds(ctx context.Context, wanted map[kafka.TopicPartition]*progress) (map[kafka.TopicPartition][]format.PackEnd, error) {
	packs, err := format.ListPacks(ctx, r.o.Bucket, r.place.directory, r.place.cluster)
	if err != nil {
		return nil, err
	}
	newest := map[kafka.BrokerID]format.PackObject{}
	for _, o := range packs {
		newest[o.Node] = o
	}
	published, doubted := map[kafka.TopicPartition][]format.PackEnd{}, map[kafka.TopicPartition]*progress{}
	for _, node := range slices.Sorted(maps.Keys(newest)) {
		pack, err := r.open(ctx, newest[node])
		if err != nil {
			return nil, err
		}
		if pack == nil {
			continue
		}
		old := r.outdated(time.UnixMilli(pack.Written))
		for _, e := range pack.Ends {
			switch x := wanted[e.Partition]; {
			case x == nil:
			case !old || x.decides || !x.copied && e.End <= x.tier.End:
				published[x.id] = append(published[x.id], e)
			case e.End > max(x.tier.End, x.logStart):
				doubted[x.id] = x
			}
		}
	}
	return published, r.readRanges(ctx, packs, doubted, published)
}

// outdated reports whether knowledge about packs from time t is too old to trust. If backups or
// uploads have been off for a while since then, some of those packs are deleted.
func (r *Publisher) outdated(t time.Time) bool {
	return wall.Now(r.o.Clock).Sub(t).Abs() > settledMin/2
}

// recheckFormer corrects the published ranges of the partitions that this node used to lead, if the
// node was away for a while: it shortens them to what the packs really have. That matters because
// the next pack repeats these ranges, and a new leader trusts a recent pack.
func (r *Publisher) recheckFormer(ctx context.Context, img *metadata.Image) error {
	var former []*progress
	if r.outdated(r.current) {
		r.mu.Lock()
		former = r.sortedLocked(func(x *progress) bool {
			return x.stated.End > max(x.tier.End, x.logStart) && (x.p == nil || !x.known())
		})
		r.mu.Unlock()
		former = slices.DeleteFunc(former, func(x *progress) bool { return !uploads(img, x.id) })
	}
	ranges := map[kafka.TopicPartition][]format.PackEnd{}
	if len(former) > 0 {
		packs, err := format.ListPacks(ctx, r.o.Bucket, r.place.directory, r.place.cluster)
		if err == nil {
			err = r.readRanges(ctx, packs, byPartition(former), ranges)
		}
		if err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, x := range former {
		start := x.stated.End
		slices.SortFunc(ranges[x.id], func(a, b format.PackEnd) int { return cmp.Compare(b.End, a.End) })
		for _, e := range ranges[x.id] {
			if e.End >= start {
				start = min(start, e.Start)
			}
		}
		x.start, x.stated.Start = max(x.start, start), max(x.stated.Start, start)
	}
	r.current = wall.Now(r.o.Clock)
	return nil
}

func byPartition(list []*progress) map[kafka.TopicPartition]*progress {
	all := make(map[kafka.TopicPartition]*progress, len(list))
	for _, x := range list {
		all[x.id] = x
	}
	return all
}

// opensAtOnce is the number of indexes of packs that are read at a time.
const opensAtOnce = 16

// readRanges reads which ranges the packs really contain, and adds them to published. It reads from
// the newest pack back, until the range of each wanted partition reaches its tier.
//
// Publishing these records again would not do without compat.Lineages: a restore then ignores an
// earlier leader's records from where a later leader begins, and may lack those of the last cut.
func (r *Publisher) readRanges(ctx context.Context, packs []format.PackObject, wanted map[kafka.TopicPartition]*progress,
	published map[kafka.TopicPartition][]format.PackEnd,
) error {
	stated := map[claimant]kafka.Offset{}
	for len(wanted) > 0 && len(packs) > 0 {
		first := max(len(packs)-opensAtOnce, 0)
		indexes := make([]*format.Pack, len(packs)-first)
		var opens errgroup.Group
		for i, o := range packs[first:] {
			opens.Go(func() (err error) {
				if indexes[i], err = r.open(ctx, o); errors.Is(err, bucket.ErrNotFound) {
					return nil
				}
				return err
			})
		}
		if err := opens.Wait(); err != nil {
			return err
		}
		for _, pack := range slices.Backward(indexes) {
			if pack != nil {
				dropUnstated(pack, wanted, stated)
				addRanges(pack, wanted, published)
			}
		}
		packs = packs[:first]
	}
	return nil
}

// claimant is a node that has published a partition.
type claimant struct {
	node      kafka.BrokerID
	partition kafka.TopicPartition
}

// dropUnstated removes the entries that neither this pack nor a later one of its node has included
// in an end (flight.go). That node does not know that they are needed, and may delete them too
// early. stated has the ends of the later packs, and gets those of this one.
func dropUnstated(pack *format.Pack, wanted map[kafka.TopicPartition]*progress, stated map[claimant]kafka.Offset) {
	for _, e := range pack.Ends {
		if c := (claimant{pack.Node, e.Partition}); wanted[e.Partition] != nil {
			stated[c] = max(stated[c], e.End)
		}
	}
	pack.Entries = slices.DeleteFunc(pack.Entries, func(e format.PackEntry) bool {
		return e.End > stated[claimant{pack.Node, e.Partition}]
	})
}

// addRanges does the work of readRanges for one pack. It joins ranges that follow one another.
func addRanges(pack *format.Pack, wanted map[kafka.TopicPartition]*progress, published map[kafka.TopicPartition][]format.PackEnd) {
	for _, e := range slices.Backward(pack.Entries) {
		x := wanted[e.Partition]
		if x == nil {
			continue
		}
		if e.Start <= max(x.tier.End, x.logStart) { // the earlier records are in the tier, or deleted
			e.Start = min(e.Start, x.tier.End)
			delete(wanted, x.id)
		}
		ranges := published[e.Partition]
		if n := len(ranges) - 1; n >= 0 && ranges[n].LeaderEpoch == e.LeaderEpoch && ranges[n].Start == e.End {
			ranges[n].Start = e.Start
		} else {
			published[e.Partition] = append(ranges, format.PackEnd{Partition: e.Partition, LeaderEpoch: e.LeaderEpoch, Start: e.Start, End: e.End})
		}
	}
}

// position is where a new leader continues a partition's packs; see the same fields of progress.
type position struct {
	state                 coverage.PackState
	start, end, inherited kafka.Offset
}

// continuation returns the published range of a partition, according to the packs of all nodes and
// the uploaded segments (the tier). Records are published again if it is not certain that they were
// published.
func (x *progress) continuation(published []format.PackEnd) (position, error) {
	l, err := x.p.Log()
	if err != nil {
		return position{}, err
	}
	bounds, err := x.p.Bounds(x.epoch)
	if err != nil {
		return position{}, err
	}
	inherited := endOfEpoch(l.EndOffsetForEpoch(x.epoch-1), bounds.LocalStart)
	if x.decides {
		start, end := x.continueDecisions(published, l, bounds)
		return position{coverage.Current, start, end, inherited}, nil
	}
	tierEnd := x.tier.End
	if x.tier.Empty() {
		tierEnd = max(tierEnd, bounds.LogStart)
	}
	start, end := tierEnd, tierEnd
	if x.copyDiffers(l, bounds.LocalStart) {
		return position{coverage.AwaitsFirstCopy, start, end, inherited}, nil
	}
	behind := format.PackEnd{End: kafka.NoOffset} // the largest published end that the tier has passed
	slices.SortFunc(published, func(a, b format.PackEnd) int { return cmp.Compare(a.Start, b.Start) })
	for _, e := range published {
		if e.LeaderEpoch < x.epoch {
			// After an unclean election, this log may have different records from the end of that
			// epoch on.
			e.End = min(e.End, endOfEpoch(l.EndOffsetForEpoch(e.LeaderEpoch), bounds.LocalStart))
		}
		switch {
		case e.End <= tierEnd:
			if e.End > behind.End {
				behind = e
			}
		case max(e.Start, x.dropped) <= end && e.End > end:
			start, end = min(start, e.Start), e.End
		}
	}
	readable := bounds.LocalStart
	if x.copied {
		// The size of a segment that leaveBacklogs has closed is no reason to wait for it longer.
		begins := end == tierEnd && x.backlogEnd == 0
		if state := packState(l, bounds.LocalStart, end, begins); state != coverage.Current {
			return position{state, start, end, inherited}, nil
		}
		if end == tierEnd && x.backlogEnd > 0 && !l.HasMarkers() {
			return position{coverage.AwaitsCopy, start, end, inherited}, nil
		}
		readable = max(readable, reclaim.Compacted(l, bounds.LocalStart))
	}
	if x.backlogEnd != 0 { // the copy has got these records instead of the packs
		readable = max(readable, tierEnd)
	}
	if end == tierEnd && behind.End >= readable && l.SizeFrom(behind.End)-l.SizeFrom(tierEnd) < skipBytes {
		start, end = min(behind.Start, behind.End), behind.End
	}
	if end < bounds.LocalStart {
		start, end = bounds.LocalStart, bounds.LocalStart
	}
	return position{coverage.Current, start, end, inherited}, nil
}

// copyDiffers reports whether the log's copy in the bucket still has records that an election has
// cut off. A restore would take them in place of the new ones.
func (x *progress) copyDiffers(l store.Reader, localStart kafka.Offset) bool {
	before := x.copied && x.tier.Copy && x.tier.LeaderEpoch < x.lossy
	return before && x.tier.End > max(localStart, l.EndOffsetForEpoch(x.tier.LeaderEpoch).Offset)
}

// continueDecisions is like continuation, for __transaction_state. If no published pack has the
// partition, publishing starts at the high watermark.
func (x *progress) continueDecisions(published []format.PackEnd, l store.Reader, bounds replica.Snapshot) (start, end kafka.Offset) {
	start = bounds.HighWatermark
	for _, e := range published { // a leader that did not know the end has reported 0
		if e.LeaderEpoch < x.epoch {
			e.End = min(e.End, endOfEpoch(l.EndOffsetForEpoch(e.LeaderEpoch), bounds.LocalStart))
		}
		if e.End > end {
			start, end = min(e.Start, e.End), e.End
		}
	}
	return start, max(start, end)
}

// endOfEpoch returns where the records of an epoch and earlier epochs end in a log; the log's first
// offset if it has no such records.
func endOfEpoch(e kafka.EpochOffset, first kafka.Offset) kafka.Offset {
	if e.Offset == kafka.NoOffset {
		return first
	}
	return e.Offset
}
