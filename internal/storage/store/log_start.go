package store

import (
	"context"
	"errors"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// SetLogStart raises the log start and removes the segments below it. It returns once the new start
// is durable. An offset above the high watermark fails with OFFSET_OUT_OF_RANGE.
func (p *Partition) SetLogStart(ctx context.Context, offset kafka.Offset) error {
	if hw := kafka.Offset(p.highWatermark.Load()); offset > hw {
		return kafka.ErrOffsetOutOfRange.With("cannot delete records of %s up to offset %d: the high watermark is %d", p.name(), offset, hw)
	}
	if err := p.lockChange(ctx); err != nil {
		return err
	}
	defer p.unlockChange()
	if err := p.usable(); err != nil {
		return err
	}
	if offset <= p.LogStart() {
		return nil
	}
	if end := p.LogEnd(); offset > end { // the log was reset in the meantime
		return kafka.ErrOffsetOutOfRange.With("cannot delete records of %s up to offset %d: the log ends at %d", p.name(), offset, end)
	}
	l, err := p.opened()
	if err != nil {
		return storageError(err)
	}
	p.s.space.Yield()
	base, err := p.syncBelow(l, offset)
	// A roll and a sync write small files. Without space for those, the segments that are synced
	// already go first, which takes only a record in the WAL. A segment stays until the snapshot
	// after it is written, because it is the only other source of its producers' state.
	if first := min(offset, l.Restorable()); errors.Is(err, ErrAppendFailed) && first > p.LogStart() {
		if err := p.startAt(ctx, l, l.Synced(), first); err != nil || offset == p.LogStart() {
			return err
		}
		base, err = p.syncBelow(l, offset)
	}
	if err != nil {
		return err
	}
	return p.startAt(ctx, l, base, offset)
}

// syncBelow returns a synced state of the log that is valid once the log starts at offset.
func (p *Partition) syncBelow(l *log.Log, offset kafka.Offset) (log.Checkpoint, error) {
	rolled, err := p.rollAt(l, offset)
	if err != nil {
		return log.Checkpoint{}, err
	}
	base, err := p.syncLog(l)
	if rolled && base.EndOffset == offset { // all synced records are deleted, so the synced state starts in the new segment
		base.Segment, base.Position = offset, 0
	}
	return base, err
}

// startAt logs and applies a new log start.
func (p *Partition) startAt(ctx context.Context, l *log.Log, base log.Checkpoint, offset kafka.Offset) error {
	defer p.s.reclaim.Eraser.StartRaised()
	p.assertStarts(offset, base)
	base.LogStart = offset
	op := operation{kind: opLogStart, id: p.id, base: base}
	return p.logged(ctx, &op, func() error {
		if err := l.SetLogStart(offset); err != nil {
			return err
		}
		p.logStart.Store(int64(offset))
		_, err := l.DropBelowLogStart()
		return err
	})
}

// rollAt starts a new segment if the log ends at offset, so that the active segment can be removed,
// too.
func (p *Partition) rollAt(l *log.Log, offset kafka.Offset) (bool, error) {
	p.lockAppend()
	defer p.unlockAppend()
	if p.LogEnd() != offset {
		return false, nil
	}
	if err := l.Roll(); err != nil {
		return false, p.appendError(err)
	}
	return true, nil
}
