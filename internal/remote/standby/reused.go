package standby

import (
	"context"
	"errors"
	"fmt"

	"chronik/internal/base/kafka"
)

// A deletion applies to the records that existed then, never to later ones with the same offsets.
// Suppose that this log was emptied at offset 40, and the followed cluster is then rolled back to
// offset 20, and writes the offsets 20 to 49 again. No record is left here to compare, so the log
// would continue at 40, and lack 20 acknowledged records.
//
// The starts alone prove nothing, because retention also runs here. But leader epochs ascend, and a
// log remembers the epoch at its start. So a record below that start with a higher epoch is new.

var errOldStart = errors.New("the followed cluster has reused deleted offsets, and its metadata are not copied yet")

// checkStarts finds the logs that start above new records of the followed cluster. An empty one has
// nothing to lose, and begins again at once. One with records waits for the operator.
func (r *reader) checkStarts(ctx context.Context, all map[kafka.TopicPartition]*led) error {
	checked := map[kafka.TopicPartition]kafka.EpochOffset{}
	defer func() { r.startsChecked = checked }()
	for id, p := range all {
		empty := p.LogEnd() == p.LocalStart()
		if !r.usable(p) || p.withdrawn || !empty && p.claim.End > p.LocalStart() { // see compare.go
			continue
		}
		last := kafka.EpochOffset{Epoch: p.claim.LeaderEpoch, Offset: p.lastBelowStart()}
		if last.Offset < p.claim.LogStart {
			continue
		}
		if r.startsChecked[id] == last {
			checked[id] = last
			continue
		}
		err := r.compareStart(ctx, p)
		if err == nil {
			checked[id] = last
			continue
		}
		p.unchecked = true
		if !empty || !errors.Is(err, kafka.ErrFencedLeaderEpoch) {
			r.failed(p, err)
			continue
		}
		r.s.o.Logger.Warn("copying an empty log again, because the followed cluster has reused its offsets",
			"topic", p.Topic(), "partition", id.Partition, "logEnd", int64(p.LogEnd()))
		if err := r.truncate(ctx, p, r.sourceStart(p)); err != nil {
			r.failed(p, err)
		}
	}
	return ctx.Err()
}

// lastBelowStart returns the highest offset below the log's start that the followed cluster has
// published.
func (p *led) lastBelowStart() kafka.Offset { return min(p.LocalStart(), p.claim.End) - 1 }

// sourceStart returns the offset from which a log must have the followed cluster's records on disk.
func (r *reader) sourceStart(p *led) kafka.Offset {
	return max(p.claim.LogStart, r.s.o.Store.Image().TierOf(p.ID()).LocalFrom())
}

// compareStart returns FENCED_LEADER_EPOCH if the followed cluster has a record below the log's
// start that is newer than the records that were here.
func (r *reader) compareStart(ctx context.Context, p *led) error {
	last := p.lastBelowStart()
	if r.hasOldMetadata(p) {
		return errOldMetadata
	}
	tier := r.s.o.Store.Image().TierOf(p.ID())
	if !tier.Copy && last < tier.End { // consumers read it from the bucket
		return nil
	}
	l, err := p.Log()
	if err != nil {
		return err
	}
	here := l.EpochForOffset(min(p.LocalStart(), p.LogEnd()-1))
	if here == kafka.NoLeaderEpoch || p.claim.LeaderEpoch <= here {
		return nil
	}
	there, err := r.epochThere(ctx, p, last)
	if err != nil || there <= here {
		return err
	}
	if tier.Copy && tier.Start > p.claim.LogStart { // the log would be cut there again
		return errOldStart
	}
	return divergence(fmt.Sprintf("the record at offset %d has leader epoch %d there, "+
		"and this log starts at offset %d in epoch %d", last, there, p.LocalStart(), here))
}
