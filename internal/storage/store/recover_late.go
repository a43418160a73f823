package store

import (
	"cmp"
	"errors"
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// After a kill the WAL may have new records for thousands of partitions. Opening all their logs
// would take seconds, during which the node serves nobody. So recovery keeps the records in memory,
// and computes only each log's end and leader epoch from them. A partition's records are applied
// when its log is first used, or by the next checkpoint, which starts at once in the background.
// Until then the partition's files are unchanged and the WAL is not released, so a second crash
// loses nothing.

// canWait reports whether replaying the partition's records can be postponed until after startup.
// That requires that the log's end offset and epoch are known without reading its files.
func (pl *plan) canWait() bool {
	known := pl.epoch.Epoch != kafka.NoLeaderEpoch || pl.synced.EndOffset == 0
	if pl.careful || pl.err != nil {
		return false
	}
	return pl.appends && pl.log == nil && known && !pl.changed && !pl.referenced && len(pl.records) > 0
}

// postpone computes the log's end and epoch from the records, and leaves their replay to plan.open.
func (pl *plan) postpone() error {
	end, epoch := pl.synced.EndOffset, pl.epoch
	pl.lastRecord = epoch.Epoch
	err := pl.records.each(func(rec wal.Record) error {
		op, batches, err := decodeOperation(rec)
		switch {
		case err != nil:
			return err
		case op.kind == opEpoch && op.epoch > epoch.Epoch && op.offset == end:
			epoch = kafka.EpochOffset{Epoch: op.epoch, Offset: op.offset}
		case op.kind == opAppend && op.end > end && op.first != end:
			return fmt.Errorf("replay WAL record %d (append of partition %s): offset %d to %d, the log ends at %d: %w",
				rec.LSN, op.id, op.first, op.end, end, log.ErrNotAtEnd)
		case op.kind == opAppend && op.end > end:
			for b, err := range record.Batches(batches) {
				if err != nil {
					return fmt.Errorf("WAL record %d, an append to partition %s: %w", rec.LSN, op.id, err)
				}
				if e := b.LeaderEpoch(); e >= 0 && e != epoch.Epoch {
					epoch = kafka.EpochOffset{Epoch: e, Offset: b.BaseOffset()}
				}
			}
			end, pl.lastRecord, pl.bytes = op.end, epoch.Epoch, pl.bytes+int64(op.length)
		}
		return nil
	})
	if err != nil {
		return err
	}
	p := pl.p
	p.late = pl
	p.mu.state.epoch = epoch
	p.logEnd.Store(int64(end))
	p.durable.Store(int64(end))
	p.markDirty()
	return nil
}

// open opens the log and applies the records. The partition may have started an epoch since. After
// an error, the records can be applied again.
func (pl *plan) open(epoch kafka.EpochOffset) (*log.Log, error) {
	if err := cmp.Or(pl.endUnknown, pl.setbacks.failedSync); err != nil {
		return nil, err
	}
	r := recovery{s: pl.p.s, survey: survey{referencesUntil: allSynced}}
	_, err := r.open(pl)
	if err == nil {
		err = pl.replay(&r)
	}
	l := pl.log
	pl.log = nil
	if err == nil && l.LogEnd() != pl.p.LogEnd() {
		err = fmt.Errorf("open partition %s: its records in the write-ahead log end at offset %d, not at %d",
			pl.p.name(), l.LogEnd(), pl.p.LogEnd())
	}
	if err == nil {
		err = pl.p.addEpoch(l, epoch)
	}
	return l, err
}

// syncLate applies and syncs the records that recovery postponed, if the partition's log was not
// used since. The log stays closed.
func (p *Partition) syncLate() error {
	if p.log.Load() != nil {
		return nil
	}
	p.opening.Take()
	defer p.opening.Free()
	if p.late == nil || p.late.pending || p.deleting.Load() {
		return nil
	}
	_, _ = p.measureClosed() // or a scrape would wait for the sync of one log after the other
	err := p.replayLate()
	if err == nil || vfs.Temporary(err) {
		return err
	}
	p.markPendingAfter(err)
	p.noteFailure(err, true)
	return nil
}

func (p *Partition) replayLate() error {
	l, err := p.openCurrent()
	if err != nil {
		return err
	}
	if len(l.Damaged()) > 0 { // the log must stay open to be repaired
		p.use(l)
		return nil
	}
	synced, err := l.Sync()
	epoch := l.Epoch()
	if err := errors.Join(err, l.Close()); err != nil {
		return err
	}
	p.mu.Lock()
	p.mu.state.synced, p.mu.state.epoch = synced, epoch
	p.mu.Unlock()
	p.late, p.synced = nil, true
	p.closedBytes.Store(0)
	return nil
}
