package store

import (
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
)

// With sync=background, appends bypass the WAL. They are acknowledged from the page cache, and
// their segments are synced every config.BackgroundSyncInterval. Recovery replays the WAL as usual,
// and then keeps the valid batches that follow in the segments. It does so for the logs in the file
// "bypass" (bypass_list.go). Until its log is listed there, an append goes through the WAL as with
// sync=commit. So do compacted ranges, whose gaps only the WAL describes.
//
// Transactions use the WAL, too. A coordinator forgets a transaction once its markers are written.
// If a power loss then took a marker, the transaction would stay open for ever in that partition.

// transactionPause is how long a partition keeps using the WAL after a transactional batch. Each
// return to the WAL costs a sync of the log, so it must not happen for every transaction.
const transactionPause = time.Minute

// bypass is a partition's state for sync=background.
type bypass struct {
	wanted   atomic.Uint64 // the generation of the log that is to be listed; 0 for none
	listed   atomic.Uint64 // the generation whose appends may bypass the WAL; 0 for none
	unsynced atomic.Bool   // an append has bypassed the WAL since the last background sync

	// Guarded by Partition.appending.
	ahead          bool         // the log has records that the WAL does not know
	transaction    time.Time    // when the last transactional batch came; zero after the pause
	transactionEnd kafka.Offset // the log's end after that batch
}

func (p *Partition) syncsInBackground() bool { return p.topic().Sync == config.SyncBackground }

// route decides whether an append bypasses the WAL, and otherwise prepares the WAL for it. The
// caller holds the slot p.appending.
func (p *Partition) route(l *log.Log, kind opKind, batches []byte) (bypasses bool, err error) {
	if p.syncsInBackground() && !p.inTransactions(batches) && kind == opAppend && p.bypass.Load().listed.Load() == l.Generation() {
		return true, nil
	}
	return false, p.rejoinWAL(l)
}

// inTransactions reports whether these batches or recent ones belong to a transaction.
func (p *Partition) inTransactions(batches []byte) bool {
	b := p.bypass.Load()
	if end := transactionalEnd(batches, p.LogEnd()); end > 0 {
		b.transaction = p.s.o.Clock.Now()
		b.transactionEnd = end
		return true
	}
	if b.transaction.IsZero() {
		return false
	}
	// Acknowledging an append acknowledges all earlier ones, so those must be durable.
	pending := p.DurableEnd() < min(b.transactionEnd, p.LogEnd())
	if pending || p.s.o.Clock.Now().Sub(b.transaction) < transactionPause {
		return true
	}
	b.transaction = time.Time{}
	return false
}

// transactionalEnd returns where the last transactional batch ends if the batches are appended at
// offset; 0 if there is none. A marker is a transactional batch.
func transactionalEnd(batches []byte, offset kafka.Offset) (end kafka.Offset) {
	for {
		b, rest, err := record.Next(batches)
		if err != nil || b == nil {
			return end // the log rejects invalid batches
		}
		offset += kafka.Offset(b.LastOffsetDelta()) + 1
		if b.Transactional() {
			end = offset
		}
		batches = rest
	}
}

// rejoinWAL closes the gap that bypassing appends have left in the WAL. Suppose that the WAL knows
// the log up to offset 100, and the log ends at 130. Replay could not apply an append at 130. So
// the log is synced and its state is logged, as for a change of its start, and replay begins there.
// The caller holds the slot p.appending.
func (p *Partition) rejoinWAL(l *log.Log) error {
	b := p.bypass.Load()
	if b == nil || !b.ahead {
		return nil
	}
	base, err := p.syncLog(l)
	if err != nil {
		return err
	}
	if _, err := p.s.submit(&operation{kind: opLogStart, id: p.id, base: base}); err != nil {
		return err
	}
	b.ahead = false
	return nil
}

// bypassed completes an append that the WAL does not get.
func (p *Partition) bypassed(at *log.Placement) error {
	b := p.bypass.Load()
	b.ahead = true
	b.unsynced.Store(true)
	if at.InMemory { // the topic's setting is just changing, and a kill must not lose the batches
		if err := at.Segment.Sync(); err != nil {
			p.s.fail(err)
			return storageError(err)
		}
	}
	bulk := p.s.writeBack.fast.Load() // the WAL does not see this load
	p.s.countForWriteBack(p, at, bulk)
	p.advance(int64(at.EndOffset))
	return nil
}

// wantBypass asks for a generation of the log to be listed, after an append through the WAL.
func (p *Partition) wantBypass(generation uint64) {
	if !p.syncsInBackground() {
		return
	}
	if own := p.bypass.Load(); !own.transaction.IsZero() || own.wanted.Swap(generation) == generation {
		return
	}
	b := &p.s.bypass
	b.mu.Lock()
	b.mu.partitions[p.id] = p
	b.mu.Unlock()
	chans.Signal(b.changed)
}

// backgroundSyncLoop bounds what a power loss can take. It syncs only the segments' data, which
// needs no free space and is not paced, unlike a checkpoint.
func (s *Store) backgroundSyncLoop() {
	ticker := s.o.Clock.NewTicker(config.BackgroundSyncInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C():
		case <-s.stop:
			return
		}
		if err := vfs.SyncAll(s.bypass.members(), (*Partition).beginSync, (*Partition).syncBypassed); err != nil {
			s.fail(err)
			return
		}
	}
}

func (p *Partition) beginSync() (bytes int64) {
	if s := p.segment.Load(); s != nil && p.bypass.Load().unsynced.Load() {
		return s.BeginSync()
	}
	return 0
}

func (p *Partition) syncBypassed() error {
	if !p.bypass.Load().unsynced.Swap(false) {
		return nil
	}
	return p.unlessDeleted(p.log.Load().SyncData())
}

// unlessDeleted drops the error of a partition whose files are being removed.
func (p *Partition) unlessDeleted(err error) error {
	if p.deleting.Load() {
		return nil
	}
	return err
}
