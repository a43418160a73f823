package replica

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// DeleteRecords can move the start of a log into the middle of a batch, but batches are never
// split. Suppose that a batch has the offsets 0 to 9, and the log start is 5. A new replica begins
// empty at 5, but the first batch that it receives begins at 0. So the replica resets its log to 0,
// appends the batch, and raises its start to 5 again.
//
// A crash in between is harmless. If the log is still empty at 0, it is below the leader's start
// and is reset. If it has the batch, it adopts the leader's start like any other follower.

// straddles reports whether the log is empty and its end lies inside the batch first, which may be
// nil.
func (p *Partition) straddles(first record.Batch) bool {
	end := p.disk.LogEnd()
	return first != nil && first.BaseOffset() < end && end < first.NextOffset() && p.disk.LogStart() == end
}

// appendStraddling calls write while the log ends at base. The caller holds the ordered slot.
func (p *Partition) appendStraddling(base kafka.Offset, write func() error) error {
	ctx, start := context.Background(), p.disk.LogStart()
	l, err := p.disk.Log()
	if err == nil {
		err = p.disk.Reset(ctx, l.Rewound(base))
	}
	if err != nil {
		return err
	}
	if err := write(); err != nil {
		p.truncated()
		return err
	}
	p.mu.Lock()
	p.disk.SetHighWatermark(max(start, p.mu.progress.highWatermark)) // only committed records are deleted
	p.mu.Unlock()
	return p.disk.SetLogStart(ctx, start)
}
