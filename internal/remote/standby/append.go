package standby

import (
	"context"
	"errors"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// append appends the batches of an entry that the log does not have, and reports whether there were
// any. Errors concern only this partition.
func (r *reader) append(ctx context.Context, p *led, e *format.PackEntry, batches []byte) bool {
	if !follows(p, e) { // the entry before could not be appended
		return false
	}
	end := p.LogEnd()
	batches, to := r.valid(e, batches)
	if to <= end {
		return false
	}
	before, batches := split(batches, end)
	err := r.compare(ctx, p, e, before)
	if err == nil {
		batches, to, err = r.settle(p, batches, to)
	}
	if err == nil && to <= end {
		return false
	}
	if err == nil {
		err = p.feed().Append(log.CompactedRange{From: end, Next: to, Batches: batches})
	}
	if err != nil {
		r.failed(p, err)
	}
	return err == nil
}

// failed records why a partition cannot continue. The next poll tries again, unless the log has
// diverged from the followed cluster's.
func (r *reader) failed(p *led, err error) {
	if errors.Is(err, kafka.ErrFencedLeaderEpoch) {
		r.broken[p.ID()] = &brokenLog{p.epoch, err}
		r.s.o.Logger.Error("a partition cannot follow the other cluster", "topic", p.Topic(), "partition", p.ID().Partition, "error", err)
	}
	p.waits = err.Error()
}

// split returns the leader epoch of the last batch before an offset, NoLeaderEpoch if there is
// none, and the batches from there on.
func split(batches []byte, at kafka.Offset) (before kafka.LeaderEpoch, rest []byte) {
	before = kafka.NoLeaderEpoch
	for len(batches) > 0 {
		b, next, err := record.Next(batches)
		if err != nil || b.NextOffset() > at {
			break
		}
		before, batches = b.LeaderEpoch(), next
	}
	return before, batches
}
