package publish

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/store"
)

// skipBytes limits how many bytes a new leader publishes although the tier already has them.
// Publishing them lets a standby continue its logs without a gap. From this size on they are
// skipped: the standby then restarts its log at the tier's end, and drops its local records.
const skipBytes = 64 << 20

// begin loads this node's state from its earlier packs, at startup and whenever the place changes.
func (r *Publisher) begin(ctx context.Context, at place) error {
	if r.place == at {
		return nil
	}
	var packs []format.PackObject
	for o, err := range r.o.Bucket.List(ctx, format.PackPrefix(at.directory, at.cluster, r.o.Broker), "") {
		if err != nil {
			return err
		}
		if p, ok := format.ParsePackKey(o.Key); ok {
			p.Size = o.Size
			packs = append(packs, p)
		}
	}
	partitions, last, empty := map[kafka.TopicPartition]*progress{}, int64(0), false
	var groups []*group
	var ends []format.PackEnd
	if len(packs) > 0 {
		slices.SortFunc(packs, byTime)
		last = packs[len(packs)-1].Time
		var pack *format.Pack
		for i := len(packs) - 1; i >= 0 && pack == nil; i-- { // if all are damaged, a controller deletes them later
			var err error
			if pack, err = r.open(ctx, packs[i]); err != nil {
				return err
			}
		}
		if pack != nil {
			empty, ends = len(pack.Entries) == 0 && pack.Written == last, pack.Ends
			g := newGroup(min(packs[0].Time, r.now().UnixMilli())) // the clock may have been set back
			g.last = last
			for _, e := range pack.Ends {
				g.need(e.Partition, e.End)
				partitions[e.Partition] = &progress{id: e.Partition, epoch: e.LeaderEpoch, ended: r.now(), known: true, start: e.Start, end: e.End, next: e.End,
					logStart: e.LogStart, high: e.HighWatermark}
			}
			groups = append(groups, g)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.over = nil
	r.place, r.last, r.empty, r.ends, r.groups, r.mu.partitions = at, last, empty, ends, groups, partitions
	return nil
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

// resolve finds the offset at which to continue each partition that this node has begun to lead.
func (r *Publisher) resolve(ctx context.Context, img *metadata.Image) error {
	r.mu.Lock()
	unknown := r.sortedLocked(func(x *progress) bool { return x.p != nil && !x.known })
	r.mu.Unlock()
	if len(unknown) == 0 {
		return nil
	}
	// Save a backup first. A restore discovers a tier's uploads that are newer than the backup, but
	// not a copy's.
	if slices.ContainsFunc(unknown, func(x *progress) bool { return x.copied }) {
		if err := r.o.Save(ctx, img.Offset()); err != nil {
			return err
		}
	}
	published := make(map[kafka.TopicPartition][]format.PackEnd, len(unknown))
	for _, x := range unknown {
		published[x.id] = nil
	}
	if err := r.readEnds(ctx, img, published); err != nil {
		return err
	}
	for _, x := range unknown {
		// Ignore packs from before a jump of the leader epochs by `chronik tier claim`. They may be
		// incomplete: the bucket was lost, or belonged to another cluster.
		ends := slices.DeleteFunc(published[x.id], func(e format.PackEnd) bool { return x.epoch-e.LeaderEpoch >= metadata.PromotedEpochs })
		start, end, inherited, err := x.continuation(ends)
		if x.awaitsCopy = errors.Is(err, errAwaitsCopy); err != nil {
			r.warn(x, err)
			continue
		}
		r.mu.Lock()
		x.start, x.end, x.next, x.known = start, end, end, true
		x.since, x.inherited = img.Offset(), inherited
		r.mu.Unlock()
		// Other nodes wrote these packs, but this node now has to get their records into the tier.
		if end > x.tier.End {
			r.group().need(x.id, end)
		}
	}
	return nil
}

// readEnds reads each node's newest pack. For each partition that is a key of published, it appends
// the end offset that the pack states.
func (r *Publisher) readEnds(ctx context.Context, img *metadata.Image, published map[kafka.TopicPartition][]format.PackEnd) error {
	for attempt := 0; ; attempt++ {
		packs, err := format.ListPacks(ctx, r.o.Bucket, r.place.directory, r.place.cluster)
		if err != nil {
			return err
		}
		newest := map[kafka.BrokerID]format.PackObject{}
		for _, o := range packs {
			newest[o.Node] = o
		}
		for _, o := range newest {
			var pack *format.Pack
			if pack, err = r.open(ctx, o); err != nil {
				break
			}
			if pack == nil {
				continue
			}
			// If the backup was off for a while, some of the packs before this one may be deleted.
			old := r.now().Sub(time.UnixMilli(pack.Written)).Abs() > settledMin/2
			for _, e := range pack.Ends {
				if ends, ok := published[e.Partition]; ok && !(old && img.Copies(img.TopicByID(e.Partition.Topic))) {
					published[e.Partition] = append(ends, e)
				}
			}
		}
		if !errors.Is(err, bucket.ErrNotFound) || attempt == 3 { // a node deletes packs without records when it has written the next one
			return err
		}
	}
}

// continuation returns the published range of a partition, according to the packs of all nodes and
// the tier. Records are published again if it is not certain that they were published.
func (x *progress) continuation(published []format.PackEnd) (start, end, inherited kafka.Offset, err error) {
	l, err := x.p.Log()
	if err != nil {
		return 0, 0, 0, err
	}
	bounds, err := x.p.Bounds(x.epoch)
	if err != nil {
		return 0, 0, 0, err
	}
	if x.decides {
		start, end = x.continueDecisions(published, l, bounds)
		return start, end, endOfEpoch(l.EndOffsetForEpoch(x.epoch-1), bounds.LocalStart), nil
	}
	tierEnd := x.tier.End
	if x.tier.Empty() {
		tierEnd = max(tierEnd, bounds.LogStart)
	}
	start, end = tierEnd, tierEnd
	behind := format.PackEnd{End: kafka.NoOffset} // the largest published end that the tier has passed
	slices.SortFunc(published, func(a, b format.PackEnd) int { return cmp.Compare(a.Start, b.Start) })
	for _, e := range published {
		if e.LeaderEpoch < x.epoch {
			// After an unclean election, this log has other records from the end of that epoch on.
			e.End = min(e.End, endOfEpoch(l.EndOffsetForEpoch(e.LeaderEpoch), bounds.LocalStart))
		}
		switch {
		case e.End <= tierEnd:
			if e.End > behind.End {
				behind = e
			}
		case e.Start <= end && e.End > end:
			start, end = min(start, e.Start), e.End
		}
	}
	if x.copied && awaitsCopy(l, bounds.LocalStart, end, end == tierEnd) {
		return 0, 0, 0, errAwaitsCopy
	}
	readable := bounds.LocalStart
	if x.copied {
		readable = max(readable, store.Compacted(l, bounds.LocalStart))
	}
	if end == tierEnd && behind.End >= readable && l.SizeFrom(behind.End)-l.SizeFrom(tierEnd) < skipBytes {
		start, end = min(behind.Start, behind.End), behind.End
	}
	if end < bounds.LocalStart {
		start, end = bounds.LocalStart, bounds.LocalStart
	}
	return start, end, endOfEpoch(l.EndOffsetForEpoch(x.epoch-1), bounds.LocalStart), nil
}

// continueDecisions is like continuation, for __transaction_state. If no pack has the partition,
// publishing starts at the high watermark.
func (x *progress) continueDecisions(published []format.PackEnd, l store.Reader, bounds replica.Snapshot) (start, end kafka.Offset) {
	start = bounds.HighWatermark
	for _, e := range published { // a leader that did not know the end reports 0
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
