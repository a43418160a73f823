package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/pace"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// checkpointStep returns the number of logged bytes that triggers a checkpoint. The number is small
// while checkpoints are cheap, so that the WAL uses few files and recovery is short.
func (s *Store) checkpointStep() int64 {
	return min(s.o.Config.CheckpointBytes, max(checkpointStepBytes, s.dirtyCount.Load()*checkpointStepPerPartition))
}

// appended counts bytes for the next checkpoint.
func (s *Store) appended(n int64) {
	s.written.Add(n)
	if s.sinceCheckpoint.Add(n) >= s.checkpointStep() {
		s.wantSync()
	}
}

func (s *Store) wantSync() {
	chans.Signal(s.syncWanted)
}

// syncLoop writes checkpoints.
func (s *Store) syncLoop() {
	for {
		select {
		case <-s.syncWanted:
		case <-s.stop:
			return
		}
		if err := s.syncOnce(); err != nil && !s.survives(err) {
			return
		}
	}
}

func (s *Store) syncOnce() error {
	s.syncSlot <- struct{}{}
	defer func() { <-s.syncSlot }()
	if s.walFull.Swap(false) || s.sinceCheckpoint.Load() >= s.checkpointStep() {
		return s.checkpoint()
	}
	return nil
}

// Checkpoint syncs everything appended so far and lets replay start after it.
func (s *Store) Checkpoint() error {
	s.syncSlot <- struct{}{}
	defer func() { <-s.syncSlot }()
	err := s.checkpoint()
	if err != nil {
		s.survives(err)
	}
	return err
}

// survives handles an error of a background sync. Temporary errors, such as no space for an index
// or the checkpoint, are harmless: replay starts where it did before. All others are fatal, in
// particular failed syncs.
func (s *Store) survives(err error) bool {
	if !vfs.Temporary(err) {
		s.fail(err)
		return false
	}
	if !s.syncDeferred.Swap(true) {
		s.o.Logger.Warn("background sync failed; retrying", "error", err)
	}
	s.pause(spaceRetry)
	s.retrySync()
	return true
}

// retrySync requests a checkpoint, however few bytes were logged. Waiting for more bytes could
// deadlock, because appends may be blocked until the checkpoint frees space in the WAL.
func (s *Store) retrySync() {
	s.walFull.Store(true)
	s.wantSync()
}

// failIfSync handles errors of calls that also sync: a failed sync is always fatal.
func (s *Store) failIfSync(err error) {
	var named *fs.PathError
	if errors.As(err, &named) && vfs.IsSync(err) && !vfs.TooManyOpen(err) {
		s.fail(err)
	}
}

// checkpoint syncs all dirty logs and writes a checkpoint. The caller holds syncSlot.
func (s *Store) checkpoint() error {
	from, err := s.syncLogs()
	if err != nil {
		return err
	}
	if err := s.writeCheckpoint(from); err != nil {
		return err
	}
	if s.syncDeferred.Swap(false) {
		s.o.Logger.Info("background sync recovered")
	}
	return nil
}

// syncLogs syncs all dirty logs and returns the LSN below which everything is applied and synced.
// The order matters: first the LSN, then the running changes, then the dirty list; see the
// package's invariants.
func (s *Store) syncLogs() (wal.LSN, error) {
	from := s.wal.Durable()
	for _, p := range s.Partitions() {
		from = p.applied(from) // a change that ends during the syncs leaves unsynced state
		if p.snapshotDue() {
			p.markDirty()
		}
	}
	s.mu.Lock()
	list := s.mu.dirty
	s.mu.dirty, s.mu.deleted = nil, 0
	s.mu.Unlock()
	s.dirtyCount.Add(-int64(len(list)))
	return from, inParallel(list, (*Partition).syncDirty)
}

// inParallel runs do for all partitions in the list, several at a time.
func inParallel(list []*Partition, do func(*Partition) error) error {
	if len(list) == 1 {
		return do(list[0])
	}
	var mu sync.Mutex
	var errs []error
	next := 0
	var wait sync.WaitGroup
	for range min(syncParallel, len(list)) {
		wait.Go(func() {
			mu.Lock()
			defer mu.Unlock()
			for next < len(list) {
				p := list[next]
				next++
				mu.Unlock()
				err := do(p)
				mu.Lock()
				if err != nil {
					errs = append(errs, err)
				}
			}
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}

// syncDirty syncs everything appended to the log before the call. After many appends it also writes
// a snapshot of the producers, so that opening the log reads little.
func (p *Partition) syncDirty() error {
	p.dirty.Store(false)
	err := p.syncLate()
	if l := p.log.Load(); l != nil && err == nil && !p.deleting.Load() {
		err = p.syncPaced(l)
		if err == nil && p.snapshotDue() {
			p.sinceSnapshot.Store(0)
			if err = l.Snapshot(); p.s.closing.Load() && vfs.Temporary(err) {
				err = nil // the next start reads more, which is better than an unclean end
			}
		}
	}
	if err != nil && !p.deleting.Load() {
		p.markDirty()
		return fmt.Errorf("sync partition %s: %w", p.name(), err)
	}
	return nil
}

// snapshotDue reports whether opening the log would read so much that a snapshot of its producers
// is worth the cost of a sync.
func (p *Partition) snapshotDue() bool {
	least := int64(snapshotBytes)
	if p.s.closing.Load() {
		least = closeSnapshotBytes
	}
	return p.sinceSnapshot.Load() >= least
}

// syncPaced syncs one segment after the other, limited by segment.sync.rate.bytes.
func (p *Partition) syncPaced(l *log.Log) error {
	rate := pace.Rate{PerSecond: float64(p.s.o.Config.SegmentSyncRateBytes)}
	end, generation := l.LogEnd(), l.Generation()
	for {
		before := l.Synced()
		c, more, err := l.SyncOldest()
		if err != nil || !more || c.EndOffset >= end || c.Generation != generation {
			return err
		}
		if rate.PerSecond > 0 {
			// A segment that is gone or unreadable counts as empty, which only shortens the pause.
			synced, _, _ := l.SealedFrom(before.EndOffset)
			p.s.pause(rate.Time(float64(synced.Bytes)))
		}
	}
}

// pause waits for d, or until the store stops.
func (s *Store) pause(d time.Duration) {
	if d > 0 {
		pace.SleepOrWake(context.Background(), s.o.Clock, d, s.stop)
	}
}
