package store

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// BeginReplacement begins to replace the damaged segment that contains an offset; see
// [log.Replacement]. It seals the segment first.
func (p *Partition) BeginReplacement(offset kafka.Offset) (*log.Replacement, error) {
	l, err := p.opened()
	if err == nil {
		err = p.roomFor(0)
	}
	if err == nil && l.IsActive(offset) {
		err = p.roll(l)
	}
	if err != nil {
		return nil, err
	}
	r, err := l.BeginReplacement(offset)
	if err == nil {
		r.Room = p.roomFor
	}
	return r, err
}

// Replace puts a complete replacement in the place of its damaged segment, durably.
func (p *Partition) Replace(ctx context.Context, r *log.Replacement) error {
	if err := r.Finish(kafka.Offset(p.highWatermark.Load())); err != nil {
		return err
	}
	durable, err := p.checkpointPast(r.DamagedEnd())
	if err != nil {
		return err
	}
	return p.restructure(ctx, func(l *log.Log) error {
		err := r.Commit(durable)
		p.s.erasure.wanted.Store(true) // the other replica may have compacted more
		p.s.failIfSync(err)
		l.OnHighWatermark(kafka.Offset(p.highWatermark.Load()))
		p.markDirty()
		return err
	})
}

// DropDeletedDamage replaces the first segment by its records from the log's start on, if all known
// damage lies below that. No repair would: nobody can read those offsets, and other replicas may
// have deleted them. But the damage keeps the segment from being rewritten.
func (p reclaimable) DropDeletedDamage(l *log.Log) error {
	damage := l.Damaged()
	if len(damage) == 0 || damage[len(damage)-1].End > l.LogStart() {
		return nil
	}
	if _, err := l.DropBelowLogStart(); err != nil {
		return err
	}
	if len(l.Damaged()) == 0 {
		return nil
	}
	r, err := p.BeginReplacement(damage[len(damage)-1].First)
	if err != nil {
		return err
	}
	defer r.Close()
	from, to, err := r.Missing()
	if err != nil {
		return err
	}
	if from < to {
		return kafka.ErrCorruptMessage.With("offset %d of %s is damaged", from, p.name())
	}
	return p.Replace(context.Background(), r)
}

// AcceptGap turns a presumed hole into a gap; see [log.Log.AcceptGap].
func (p *Partition) AcceptGap(ctx context.Context, d log.Damage) error {
	return p.restructure(ctx, func(l *log.Log) error {
		err := l.AcceptGap(d)
		p.s.failIfSync(err)
		p.markDirty()
		return err
	})
}

// PastPresumed returns the end of the presumed hole that contains an offset, or else the offset.
func (p *Partition) PastPresumed(offset kafka.Offset) kafka.Offset {
	for _, d := range p.Damaged() {
		if d.Presumed() && d.First <= offset {
			offset = max(offset, d.End)
		}
	}
	return offset
}

// checkpointPast returns the log's state in a durable checkpoint that refers to no segment below
// end. The checkpoint and the WAL refer to positions, which a replacement changes.
func (p *Partition) checkpointPast(end kafka.Offset) (log.Checkpoint, error) {
	l, err := p.opened()
	if err != nil {
		return log.Checkpoint{}, err
	}
	if c := p.checkpointed.Load(); c.Past(end, l.Generation()) {
		return *c, nil
	}
	// The first sync may end with the sealed segment; the second reaches the next one.
	for range 2 {
		if _, err := p.syncLog(l); err != nil {
			return log.Checkpoint{}, err
		}
	}
	p.markDirty()
	if err := p.s.Checkpoint(); err != nil {
		return log.Checkpoint{}, err
	}
	if c := p.checkpointed.Load(); c != nil {
		return *c, nil
	}
	return log.Checkpoint{}, log.ErrOvertaken
}
