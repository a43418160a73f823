package standby

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/history"
	"chronik/internal/remote/recall"
	"chronik/internal/storage/log"
)

// A topic without tiered storage keeps all its records on the disks, on a standby too. So a log
// that ends before its copy in the bucket (metadata.Tier.Copy) first loads the copy's objects, and
// then continues with the packs, the objects with the newest records.
//
// The copy of a compacted log may lack tombstones. Suppose that this log ends at offset 40 and has
// a key that offset 50 deleted, and the copy was rewritten after compaction had removed offset 50.
// The key would stay forever. Such a log is emptied and loaded from its start, unless the packs
// still have its next records.

const (
	// loadReads limits the reads for one partition in one poll of the bucket, so that loading does
	// not delay the new records of other partitions.
	loadReads = 16
	// loadsAtOnce is the number of partitions that are loaded at a time.
	loadsAtOnce = 4
)

// load tracks the loading of one log from its copy in the bucket, during one leader epoch.
type load struct {
	recall.Loader
	tier     metadata.Tier
	complete kafka.Offset // the log has every tombstone below this offset
	stuck    time.Time    // when the log last grew
	end      kafka.Offset // the log's end at the time stuck

	// The result of the last poll.
	moved bool
	err   error
}

// load appends records to each log that ends before its copy in the bucket, and reports whether any
// log has grown. An error in one partition does not stop the others.
func (r *reader) load(ctx context.Context, img *metadata.Image, all map[kafka.TopicPartition]*led) (moved bool, err error) {
	loads := map[kafka.TopicPartition]*load{}
	var group errgroup.Group
	group.SetLimit(loadsAtOnce)
	for id, p := range all {
		tier := img.TierOf(id)
		if !tier.Copy || tier.End <= p.LogEnd() || !r.usable(p) || p.unchecked {
			continue
		}
		l := r.loads[id]
		if l == nil || l.Epoch != p.epoch {
			l = &load{end: kafka.NoOffset}
			l.Loader = recall.Loader{Bucket: r.s.o.Bucket, Directory: img.Follows(), Memory: r.s.o.Memory, Epoch: p.epoch}
		}
		l.tier = tier
		l.Salvage = r.final
		if l.end != p.LogEnd() {
			l.end, l.stuck = p.LogEnd(), r.s.o.Clock.Now()
		}
		loads[id] = l
		l.moved = false
		group.Go(func() error {
			l.err = r.loadSome(ctx, p, l)
			return nil
		})
	}
	_ = group.Wait() // the errors are in loads
	r.loads = loads
	for id, l := range loads {
		if l.moved {
			moved = true
			all[id].found = false // p.found was computed for the previous log end
		}
		if l.err != nil {
			r.failed(all[id], l.err)
		} else if all[id].LogEnd() < l.tier.End {
			all[id].waits = "the backup of the topic is being loaded"
		}
	}
	return moved, ctx.Err()
}

// unloaded returns about how many bytes the logs still have to load.
func (r *reader) unloaded() (bytes int64) {
	for _, l := range r.loads {
		bytes += l.BytesAfter(l.end)
	}
	return bytes
}

// loadSome appends the next batches of a log's copy in the bucket. It stops at an unreadable
// object, which a promotion may skip (gaps.go).
func (r *reader) loadSome(ctx context.Context, p *led, l *load) error {
	for range loadReads {
		end := p.LogEnd()
		if end >= l.tier.End {
			return nil
		}
		next, err := r.appendNext(ctx, p, l)
		p.unreadable, _ = errors.AsType[*recall.Unreadable](err)
		if err != nil || next == nil {
			return err
		}
		l.moved = true
		if len(next.Batches) > 0 {
			l.end, l.stuck = next.Next, r.s.o.Clock.Now()
		}
		// Wait for the replicas, so that reading does not run ahead of the disks. Errors only end
		// the wait.
		_ = p.feed().Await(ctx, next.Next, r.s.o.Clock.Now().Add(appendWait))
	}
	return nil
}

var errOldCopy = errors.New("the topic's backup has records that its cluster has lost, and is being replaced")

// isOutdated reports whether a log's copy is of another history than the newest packs.
func (r *reader) isOutdated(p *led, tier metadata.Tier) bool {
	return history.Choose(history.Facts{
		Packed: r.packed[p.ID()], Base: history.Stored(p.uploaded, tier.End), Elections: asFollower,
	}).Differs
}

// appendNext appends the next batches of the log's copy in the bucket, and returns them; nil if the
// newest records (packs) will continue the log instead, or if it is being emptied.
func (r *reader) appendNext(ctx context.Context, p *led, l *load) (*log.CompactedRange, error) {
	if l.tier.Empty() {
		return l.Append(ctx, p.Partition, l.tier)
	}
	c, err := l.Open(ctx, p.ID(), l.tier)
	if err != nil {
		return nil, err
	}
	p.uploaded = history.OfObjects(c.Objects)
	if !r.final && r.isOutdated(p, l.tier) {
		return nil, errOldCopy
	}
	// Compare first: a log must not be emptied if it has records that the other cluster has lost.
	if err := l.compare(p, c); err != nil && !r.losses.afterGap(p) {
		return nil, err
	}
	end := p.LogEnd()
	switch {
	case end == p.LocalStart():
		l.complete = c.Deletes
	case c.Deletes > max(end, l.complete) && p.found && r.s.o.Clock.Now().Sub(l.stuck) < restartAfter:
		return nil, nil
	case c.Deletes > max(end, l.complete):
		r.s.o.Logger.Info("loading a compacted log from its start, because the backup no longer has tombstones that this copy has missed",
			"topic", p.Topic(), "partition", p.ID().Partition, "logEnd", int64(end))
		return nil, r.truncate(ctx, p, p.LocalStart())
	}
	return l.Append(ctx, p.Partition, l.tier)
}

// compare returns FENCED_LEADER_EPOCH if the copy in the bucket has a different record at the last
// offset of the log.
func (l *load) compare(p *led, c *recall.Copy) error {
	last := p.LogEnd() - 1
	if last < max(p.LocalStart(), l.tier.Start) {
		return nil
	}
	epochs := c.Epochs(last, last+1)
	if len(epochs) == 0 {
		return nil
	}
	return difference(last, epochs[0].Epoch, p.LastEpoch())
}
