package standby

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/history"
	"chronik/internal/remote/recall"
)

// A log can begin later than the followed cluster's, although nobody has deleted a record. Suppose
// that a tiered log has the offsets 0 to 119 on the disks there, and 100 to 119 here, because the
// others are read from the bucket. If tiered storage is turned off, those objects go, and the log
// gets a copy that begins at 0. The same holds for a kept log that was erased (kept.go).
//
// Records cannot be put in front of a log, so it is emptied and copied again. That waits until the
// bucket has all its records, which may be the last ones if the followed cluster is lost meanwhile.
//
// The starts alone prove nothing, because retention also runs here. So the controller marks the
// partition (metadata.Tier.Refills), and the leader removes the mark once its log begins early
// enough. Both steps begin a leader epoch, in which the followers check their own starts.

// unfilled returns the number of offsets before a log's start that it still needs.
func (r *reader) unfilled(p *led) kafka.Offset {
	if p.withdrawn || !r.s.o.Store.Image().TierOf(p.ID()).Refills {
		return 0
	}
	return max(0, p.LocalStart()-r.sourceStart(p))
}

// refill takes the next step for each marked log.
func (r *reader) refill(ctx context.Context, img *metadata.Image, all map[kafka.TopicPartition]*led) error {
	before := r.marked
	r.marked = map[kafka.TopicPartition]int64{}
	for id, p := range all {
		if !img.TierOf(id).Refills || p.withdrawn {
			continue
		}
		r.marked[id] = cmp.Or(before[id], r.own.Saved)
		if p.unchecked || !r.usable(p) {
			continue
		}
		if err := r.refillLog(ctx, p); err != nil {
			p.unchecked = p.unchecked || bucket.IsError(err) || again(err) // others must not hold up a promotion
			r.failed(p, err)
		}
	}
	return ctx.Err()
}

func (r *reader) refillLog(ctx context.Context, p *led) error {
	from := r.sourceStart(p)
	if p.LocalStart() <= from {
		p.unchecked = true
		return r.s.o.Store.MirrorPartitions(ctx, metadata.MirrorPartitions{
			Topic: p.ID().Topic, Reason: metadata.DiscardReason, Discards: true,
			Partitions: []metadata.MirrorPartition{
				{Index: p.ID().Partition, LeaderEpoch: p.epoch + 1, Refills: new(false)},
			},
		})
	}
	p.waits = fmt.Sprintf("the offsets %d to %d are copied once the backup has the whole log", from, p.LocalStart()-1)
	if whole, err := r.bucketHas(ctx, p, from); err != nil || !whole {
		return err
	}
	if last := p.LogEnd() - 1; last >= p.LocalStart() {
		there, err := r.epochThere(ctx, p, last)
		if err = cmp.Or(err, difference(last, there, p.LastEpoch())); err != nil {
			return err
		}
	}
	r.s.o.Logger.Info("copying a log again, because it lacks older records of the followed cluster",
		"topic", p.Topic(), "partition", p.ID().Partition, "from", int64(from), "to", int64(p.LocalStart()-1))
	p.unchecked = true
	return r.truncate(ctx, p, from)
}

// bucketHas reports whether a log's copy and the packs have all offsets from one up to its end.
func (r *reader) bucketHas(ctx context.Context, p *led, from kafka.Offset) (bool, error) {
	at, err := r.copiedUntil(ctx, p.ID(), from)
	if err != nil || at >= p.LogEnd() {
		return err == nil, err
	}
	if p.claim.End < p.LogEnd() || p.claim.Start > at || !r.claimStands(p) { // no pack needs to be read
		return false, nil
	}
	packed := history.Packs{}
	for o, err := range r.indexes(ctx, slices.All(r.objects)) {
		if err != nil {
			return false, err
		}
		packed.Add(o.index, r.damagedIn(o.Key))
	}
	plan := history.Choose(history.Facts{Packed: packed[p.ID()], Elections: asFollower})
	return plan.Records.Reach(at) >= p.LogEnd(), nil
}

// claimStands reports whether the followed cluster will keep its word on a marked log's packs. When
// tiered storage ends, the leader withdraws them, and publishes the log again from its start. So a
// pack from before that promises records which nobody would load, however long ago it was written.
// An idle leader may write no newer pack, but it uploads the whole log to its copy.
func (r *reader) claimStands(p *led) bool { return r.final || p.claimed > r.marked[p.ID()] }

// copiedUntil returns how far the objects of a log's copy reach from an offset without a gap.
func (r *reader) copiedUntil(ctx context.Context, id kafka.TopicPartition, from kafka.Offset) (kafka.Offset, error) {
	img := r.s.o.Store.Image()
	tier := img.TierOf(id)
	if !tier.Copy || tier.End <= from {
		return from, nil
	}
	c, err := recall.OpenCopy(ctx, r.s.o.Bucket, img.Follows(), id, tier)
	if err != nil {
		return from, recall.UnlessLost(ctx, err)
	}
	for _, o := range c.Objects {
		if o.End <= from {
			continue
		}
		switch info, err := r.s.o.Bucket.Stat(ctx, o.Key); {
		case err != nil:
			return from, recall.UnlessLost(ctx, err)
		case info.Size != o.Size:
			return from, nil
		}
		from = o.End
	}
	return from, nil
}
