package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// checkpointStep returns the number of logged bytes that triggers a checkpoint. The number is small
// while checkpoints are cheap, so that the WAL uses few files and recovery is short.
func (s *Store) checkpointStep() int64 {
	forPartitions := s.dirtyCount.Load() * checkpointStepPerPartition
	step := max(checkpointStepBytes, forPartitions)
	var longer int64
	switch { // on a fast disk, the syncs cost scarce CPU time, and a replay is quick
	case s.wal.SparesCache(): // a larger WAL needs no more pages
		longer = 2 * step
	case s.wal.DiskKeepsUp():
		longer = 2 * forPartitions
	}
	longer = min(longer, s.walBytes/2) // the rest takes the appends during the checkpoint
	return min(s.o.Config.CheckpointBytes, max(step, longer))
}

// appended counts bytes for the next checkpoint.
func (s *Store) appended(n int64) {
	if s.written.Add(n)%readersStep < n {
		s.judgeReaders()
	}
	if s.sinceCheckpoint.Add(n) >= s.checkpointStep() {
		s.wantSync()
	}
}

func (s *Store) wantSync() {
	chans.Signal(s.syncWanted)
}

// requestCheckpoint asks for a checkpoint in the background, however few bytes were logged.
func (s *Store) requestCheckpoint() {
	s.checkpointDue.Store(true)
	s.wantSync()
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
	due := s.checkpointDue.Swap(false)
	if s.walFull.Swap(false) {
		return s.checkpoint(0)
	}
	if due || s.sinceCheckpoint.Load() >= s.checkpointStep() {
		return s.checkpoint(s.spreadBytes())
	}
	return nil
}

// Checkpoint syncs everything appended so far and lets replay start after it.
func (s *Store) Checkpoint() error {
	s.syncSlot <- struct{}{}
	defer func() { <-s.syncSlot }()
	err := s.checkpoint(s.spreadBytes())
	if err != nil {
		s.survives(err)
	}
	return err
}

// survives handles an error of a background sync, and reports whether the store can continue.
// Temporary errors, such as no space for an index or the checkpoint, are harmless: replay starts
// where it did before. So is a checkpoint that an assertion has refused. All others are fatal, in
// particular failed syncs.
func (s *Store) survives(err error) bool {
	if !vfs.Temporary(err) && !errors.Is(err, errCheckpointRefused) {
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
	if errors.As(err, new(*fs.PathError)) && vfs.IsSync(err) && !vfs.TooManyOpen(err) {
		s.fail(err)
	}
}

// checkpoint syncs all dirty logs and writes a checkpoint. For spread, see syncSpread. The caller
// holds syncSlot.
func (s *Store) checkpoint(spread int64) error {
	if err := s.retryPending(); err != nil {
		return err
	}
	covered := s.sinceCheckpoint.Load()
	recent := s.takeRecentSnapshots()
	from, err := s.syncLogs(spread)
	if err != nil {
		return err
	}
	if err := s.writeCheckpoint(from); err != nil {
		return err
	}
	s.writeRecentSnapshots(recent)
	s.sinceCheckpoint.Add(-covered)
	s.writeBack.checkpointed(covered, s.o.Clock.Now())
	if s.syncDeferred.Swap(false) {
		s.o.Logger.Info("background sync recovered")
	}
	return nil
}

// syncLogs syncs all dirty logs and returns the LSN below which everything is applied and synced.
// The order of its reads matters: first the WAL's durable end, then the LSNs of truncations and
// other changes in progress, then the dirty list; see the invariants in doc.go.
func (s *Store) syncLogs(spread int64) (wal.LSN, error) {
	from := s.wal.Durable()
	for _, p := range s.Partitions() {
		// Replay must repeat a change in progress, because the syncs below may miss its effect.
		from = p.applied(from)
		if p.snapshotDue() || p.producersUnsaved() || p.outdated() {
			p.markDirty()
		}
	}
	owed := s.owedSyncs()
	s.mu.Lock()
	list := s.mu.dirty
	s.mu.dirty, s.mu.deleted = nil, 0
	s.mu.Unlock()
	s.dirtyCount.Add(-int64(len(list)))
	s.writeBack.busy.Store(int64(len(list)))
	if err := s.syncSpread(list, spread); err != nil {
		return from, err
	}
	return from, assertSynced(owed)
}

// inParallel runs do for all partitions in the list, several at a time.
func inParallel[P any](list []P, do func(P) error) error {
	if len(list) == 1 {
		return do(list[0])
	}
	var mu sync.Mutex
	var errs []error
	next := 0
	var wait sync.WaitGroup
	for range min(max(syncParallel, runtime.GOMAXPROCS(0)), len(list)) {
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
	err := p.syncFiles()
	if errors.Is(err, fs.ErrNotExist) && p.restoreDir() == nil {
		err = p.syncFiles()
	}
	if err != nil && !p.deleting.Load() {
		p.markDirty()
		err = fmt.Errorf("sync partition %s: %w", p.name(), err)
		// The checkpoint's other logs may take seconds. Meanwhile, the WAL could repeat a failed
		// sync of the log's directory, which would succeed, and acknowledge records in it.
		p.s.failIfSync(err)
		return err
	}
	return nil
}

func (p *Partition) syncFiles() error {
	err := p.syncLate()
	if l := p.log.Load(); l != nil && err == nil && !p.deleting.Load() {
		err = p.saveProducers(l)
		if err == nil {
			err = p.syncPaced(l)
		}
		if err == nil && p.snapshotDue() {
			p.sinceSnapshot.Store(0)
			if err = l.Snapshot(); p.s.closing.Load() && vfs.Temporary(err) {
				err = nil // skip the snapshot: a slower next start is better than an unclean shutdown
			}
		}
	}
	return err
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

// writeCheckpoint writes a checkpoint whose replay starts at from, or earlier if a change is logged
// but not applied yet. Everything below from is synced.
func (s *Store) writeCheckpoint(from wal.LSN) error { return s.writeCheckpointKeeping(from, from) }

// writeCheckpointKeeping is like writeCheckpoint if only the records below keep are all synced. It
// has the partitions that were created below from.
func (s *Store) writeCheckpointKeeping(from, keep wal.LSN) error {
	s.mu.Lock()
	if creating := s.mu.creatingFrom; creating != 0 {
		keep = min(keep, creating)
	}
	s.mu.Unlock()
	// After a clean start the WAL has no file until something is logged.
	c := checkpoint{from: keep, clean: from == s.cleanStart && keep == from, carries: s.carriesPending()}
	all := s.Partitions()
	c.partitions = make([]checkpointEntry, 0, len(all))
	for _, p := range all {
		p.checkpointInto(&c, from)
	}
	var carried int
	for _, records := range c.carried {
		carried += len(records)
	}
	s.carried.Store(2 * int64(carried)) // the file has two copies
	if err := s.assertReplayStart(c.from); err != nil {
		return err
	}
	if err := s.saveCheckpoint(&c); err != nil {
		return err
	}
	s.noteCheckpoints(&c)
	s.checkpoints.Add(1)
	if s.failed() == nil { // otherwise the WAL's path may lead to other files; see vanished
		s.wal.Release(c.from)
		s.released.Store(uint64(c.from))
	}
	return nil
}

// checkpointInto adds the partition to a checkpoint whose replay begins at start. It must read
// changeFrom before the log's state, or it could miss a change that is applied in between.
func (p *Partition) checkpointInto(c *checkpoint, start wal.LSN) {
	p.mu.Lock()
	from, st, pending := p.mu.changeFrom, p.mu.state, p.mu.pending
	p.mu.Unlock()
	if p.deleting.Load() || st.created >= start {
		return // replay from start will meet the partition's creation or deletion in the WAL
	}
	if pending != nil && c.carries {
		c.carry(p.id, pending, st.epoch)
		return
	}
	if pending != nil {
		from = p.s.replayedFrom
	}
	if from != 0 {
		c.from = min(c.from, from)
	}
	if l := p.log.Load(); l != nil {
		st.synced = l.Synced()
		// Epochs that started after the synced end are in the WAL.
		st.epoch = kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch}
		for _, e := range l.Epochs() {
			if e.Offset <= st.synced.EndOffset {
				st.epoch = e
			}
		}
	}
	c.partitions = append(c.partitions, checkpointEntry{p.id, st})
}
