package store

import (
	"context"
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// StartEpoch starts a leader epoch at the log end and returns once the epoch is durable. The
// current epoch may be started again; an older epoch fails with log.ErrNotAtEnd.
func (p *Partition) StartEpoch(ctx context.Context, epoch kafka.LeaderEpoch) error {
	lsn, err := p.submitEpoch(epoch)
	if err != nil {
		return err
	}
	return p.s.wal.WaitAfter(ctx, &p.stream, lsn) // producers wait, and the bulk data of other partitions may take long
}

func (p *Partition) submitEpoch(epoch kafka.LeaderEpoch) (wal.LSN, error) {
	p.lockAppend()
	defer p.unlockAppend()
	if err := p.usable(); err != nil {
		return 0, err
	}
	last := p.Epoch().Epoch
	if epoch < max(last, p.fence) {
		return 0, fmt.Errorf("start leader epoch %d of %s, the current one is %d: %w", epoch, p.name(), max(last, p.fence), log.ErrNotAtEnd)
	}
	p.fence = epoch
	p.leads.Store(true)
	p.follows.Store(false)
	p.mirrors.Store(false)
	end := p.LogEnd()
	if epoch > last {
		if err := p.noteEpoch(epoch, end); err != nil {
			return 0, err
		}
	}
	// A known epoch is logged again, because an earlier attempt may not be durable.
	op := operation{kind: opEpoch, id: p.id, generation: p.generation(), epoch: epoch, offset: end}
	if epoch == last {
		op.offset = p.Epoch().Offset
	}
	return p.s.submit(&op)
}

func (p *Partition) generation() uint64 {
	if l := p.log.Load(); l != nil {
		return l.Generation()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.state.synced.Generation
}

// noteEpoch records the start of an epoch. It avoids opening the log, because thousands of
// partitions may start an epoch when a node starts.
func (p *Partition) noteEpoch(epoch kafka.LeaderEpoch, end kafka.Offset) error {
	p.opening.Take()
	defer p.opening.Free()
	if l := p.log.Load(); l != nil {
		return l.StartEpoch(epoch, end)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.state.epoch = kafka.EpochOffset{Epoch: epoch, Offset: end}
	return nil
}

// Truncate removes the records from an offset on, and returns once the truncation is durable. Later
// appends belong to a new generation of the log. If the offset is inside a batch, the whole batch
// is removed. Leader epochs that start at the new end or later are removed; if the log becomes
// empty, all epochs are.
func (p *Partition) Truncate(ctx context.Context, to kafka.Offset) error {
	return p.restructure(ctx, func(l *log.Log) error {
		if end := l.LogEnd(); to > end || to == end && l.Epoch().Offset < end && (end > l.LogStart() || len(l.Epochs()) == 0) {
			return nil
		}
		if _, err := p.syncLog(l); err != nil {
			return err
		}
		base, err := l.StateAt(to)
		if err != nil {
			return storageError(err)
		}
		p.uncut = max(p.uncut, l.Epoch().Epoch+1)
		op := operation{kind: opTruncate, id: p.id, generation: base.Generation + 1, offset: base.EndOffset, base: base}
		return p.logged(ctx, &op, func() error {
			end, err := l.TruncateTo(op.offset)
			if err == nil {
				p.logStart.Store(int64(l.LogStart())) // lower, if the offset was below it
				p.ended(end)
				l.OnHighWatermark(min(end, kafka.Offset(p.highWatermark.Load()))) // the producers may come from an old snapshot
			}
			p.markDirty() // a clean stop has to sync the truncated files, because the next start trusts them
			return err
		})
	})
}

// Reset removes all records and continues, empty, with the state of another replica. It returns
// once the reset is durable. An invalid state fails with CORRUPT_MESSAGE and changes nothing.
func (p *Partition) Reset(ctx context.Context, b log.ResetState) error {
	if err := b.Check(); err != nil {
		return kafka.ErrCorruptMessage.With("cannot reset partition %s to offset %d: %v", p.name(), b.Offset, err)
	}
	return p.restructure(ctx, func(l *log.Log) error {
		op := operation{kind: opReset, id: p.id, generation: l.Generation() + 1, offset: b.Offset, reset: b}
		return p.logged(ctx, &op, func() error {
			if err := l.Reset(b.Offset); err != nil {
				return err
			}
			p.logStart.Store(int64(b.Offset))
			p.ended(b.Offset)
			if len(b.Epochs) == 0 && len(b.Producers) == 0 {
				return nil
			}
			err := l.Begin(b)
			p.markDirty() // a later checkpoint has to sync the new state
			return err
		})
	})
}

// ended sets the log end after a truncation or reset.
func (p *Partition) ended(end kafka.Offset) {
	p.logEnd.Store(int64(end))
	p.durable.Store(int64(end))
}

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
	if end := p.LogEnd(); offset > end { // reset in the meantime
		return kafka.ErrOffsetOutOfRange.With("cannot delete records of %s up to offset %d: the log ends at %d", p.name(), offset, end)
	}
	l, err := p.opened()
	if err != nil {
		return storageError(err)
	}
	rolled, err := p.rollAt(l, offset)
	if err != nil {
		return err
	}
	base, err := p.syncLog(l)
	if err != nil {
		return err
	}
	if rolled && base.EndOffset == offset { // no synced record remains
		base.Segment, base.Position = offset, 0
	}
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

// restructure calls do on the open log, while appends and other changes are excluded.
func (p *Partition) restructure(ctx context.Context, do func(*log.Log) error) error {
	if err := p.lockChange(ctx); err != nil {
		return err
	}
	defer p.unlockChange()
	p.lockAppend()
	defer p.unlockAppend()
	if err := p.usable(); err != nil {
		return err
	}
	l, err := p.opened()
	if err != nil {
		return storageError(err)
	}
	return do(l)
}

// logged makes an operation durable and then applies it. A checkpoint that is written meanwhile
// starts before the operation. A submitted operation must be applied, so ctx is ignored from then
// on.
func (p *Partition) logged(ctx context.Context, op *operation, apply func() error) error {
	p.beginChange()
	lsn, err := p.s.submit(op)
	if err != nil {
		p.endChange()
		return err
	}
	if err := p.s.wal.WaitDurable(context.WithoutCancel(ctx), lsn); err != nil {
		return storageError(err)
	}
	if err := apply(); err != nil {
		// The log and the WAL disagree now: only recovery can repair that.
		p.s.fail(fmt.Errorf("apply logged %s of partition %s: %w", opNames[op.kind], p.name(), err))
		return storageError(err)
	}
	// Skipped after an error, so that no checkpoint can start after a change that only recovery can
	// apply.
	p.endChange()
	return nil
}

// beginChange keeps checkpoints from starting after a change that is about to be logged. It reads
// the next LSN under the mutex: otherwise a concurrent checkpoint could release the WAL beyond that
// LSN, and the following checkpoint would start at records that are gone.
func (p *Partition) beginChange() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.changeFrom = p.s.wal.Next()
}

func (p *Partition) endChange() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.changeFrom = 0
}

// applied returns the LSN below which all changes of the partition are applied, at most limit.
func (p *Partition) applied(limit wal.LSN) wal.LSN {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.changeFrom == 0 {
		return limit
	}
	return min(limit, p.mu.changeFrom)
}

// syncLog syncs the log. Errors are fatal, except if an index or snapshot could not be written for
// lack of space: no records are missing then, and the caller has changed nothing yet.
func (p *Partition) syncLog(l *log.Log) (log.Checkpoint, error) {
	c, err := l.Sync()
	if err != nil && vfs.Temporary(err) {
		return c, p.appendError(err)
	}
	if err != nil {
		p.s.fail(fmt.Errorf("sync partition %s: %w", p.name(), err))
		return c, storageError(err)
	}
	return c, nil
}
