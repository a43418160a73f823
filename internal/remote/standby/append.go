package standby

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/storage/log"
)

// append appends those batches of a pack's entry that the log lacks, and reports whether there were
// any. Errors concern only this partition.
func (r *reader) append(ctx context.Context, p *led, o *opened, e *format.PackEntry, content []byte) bool {
	if p.unchecked || !follows(p, e) { // the previous entry may not have been appended
		return false
	}
	end, plan := p.LogEnd(), r.plan(p)
	planned := until(plan, p, o, e)
	if planned <= end {
		return false
	}
	lineage := plan.Lineage
	if e.LeaderEpoch > plan.Epoch { // its writer has left none
		lineage = nil
	}
	taken, err := between(content, end, planned, lineage)
	if err == nil && taken.end <= end { // a pack without a lineage has turned out to be of another history
		r.isDamagedEntry(o.Key, e)
		return false
	}
	if err == nil && taken.first != nil && taken.first.BaseOffset() < end && r.losses.afterGap(p) {
		err = r.skip(p, plan, taken.first.NextOffset()) // abort markers have taken some of its offsets
		if err == nil {
			return true
		}
	}
	if err == nil && lineage.EpochForOffset(end-1) == kafka.NoLeaderEpoch {
		err = r.compare(ctx, p, e, taken.before)
	}
	batches, to := taken.batches, taken.end
	if err == nil {
		batches, to, err = r.settle(p, o.Cluster, batches, to)
	}
	if err == nil && to <= end {
		return false
	}
	if err == nil {
		age := p.feed().Now().Sub(time.UnixMilli(o.index.Written))
		ages := log.AgesOf(batches, func(record.Batch) time.Duration { return age })
		next := log.CompactedRange{From: end, Next: to, Batches: batches, Epochs: epochsIn(plan, p, to)}
		err = p.feed().AppendAged(next, ages)
	}
	if err != nil {
		r.failed(p, err)
	}
	return err == nil
}

// failed records why a partition cannot continue. The next poll tries again, unless the log has
// diverged from the followed cluster's.
func (r *reader) failed(p *led, err error) {
	if errors.Is(err, replica.ErrInsideBatch) && !r.losses.afterGap(p) {
		err = divergence(fmt.Sprintf("one of its batches spans offset %d, where this log ends", p.LogEnd()))
	}
	if errors.Is(err, kafka.ErrFencedLeaderEpoch) {
		r.broken[p.ID()] = &brokenLog{epoch: p.epoch, err: err}
		r.s.o.Logger.Error("a partition cannot follow the other cluster",
			"topic", p.Topic(), "partition", p.ID().Partition, "error", err)
	}
	if errors.Is(err, kafka.ErrKafkaStorageError) { // the records are not missing, so a promotion must not give them up
		delete(r.late, p.ID())
	}
	p.waits = err.Error()
}

// run is a part of a pack's entry.
type run struct {
	batches []byte
	first   record.Batch // nil without batches
	end     kafka.Offset
	before  kafka.LeaderEpoch // of the entry's last batch that begins before the run; or NoLeaderEpoch
}

// between returns the batches that end after the offset from, up to the offset to. It stops before
// a batch that spans to, or whose epoch contradicts the lineage.
func between(batches []byte, from, to kafka.Offset, lineage history.Lineage) (run, error) {
	r := run{end: to, before: kafka.NoLeaderEpoch}
	var first, end int
	for b, err := range record.Batches(batches) {
		if err != nil {
			return r, err
		}
		if b.BaseOffset() < from {
			r.before = b.LeaderEpoch()
		}
		planned := lineage.EpochForOffset(b.BaseOffset())
		foreign := b.NextOffset() > from && min(planned, b.LeaderEpoch()) >= 0 && planned != b.LeaderEpoch()
		if b.NextOffset() > to || foreign {
			r.end = min(to, b.BaseOffset())
			break
		}
		end += len(b)
		if b.NextOffset() <= from {
			first = end
		} else if r.first == nil {
			r.first = b
		}
	}
	r.batches = batches[first:end]
	return r, nil
}
