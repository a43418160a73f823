package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"sync/atomic"
	"syscall"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
	"chronik/internal/storage/wal"
)

// recovery is the state of one recovery, which reads the WAL twice.
//
// The first pass (survey) finds each partition's last generation, and the synced state from which
// that generation starts. The second pass applies only the operations of that generation. Suppose
// that the WAL has an append of offsets 100 to 199, a truncation to 150, and an append of 150 to
// 179. The truncation synced the log and logged its state at 150, so recovery opens the log there
// and replays only the last append. Replaying all three would fail if the first append was logged
// by reference, because its bytes in the segment have since been overwritten.
type recovery struct {
	survey
	s          *Store
	gathered   int64        // bytes of records that are not applied yet
	partitions int          // number of partitions that replay has changed
	bytes      atomic.Int64 // total size of the replayed batches
	diverged   atomic.Bool  // a log and the WAL disagree: referenced bytes never reached the disk, or the log has more records
	carried    bool         // the checkpoint carries records that the WAL no longer has
	late       []*plan      // the partitions whose replay is postponed
	deferred   bool         // syncing the logs is left to the next checkpoint; see finish
	salvaged   atomic.Int64 // number of batches that were found beyond the WAL's records
}

// recoverRetrying retries the recovery after a partition has failed, and while the disk is too full
// for the data that replay must write again.
func (s *Store) recoverRetrying(ctx context.Context, c *checkpoint) error {
	var last error
	failures := map[kafka.TopicPartition]*setbacks{}
	s.replayedFrom = c.from
	s.carries.Store(c.carries && len(c.partitions) > 0) // an unused node may still join an older cluster
	if c.damaged {
		s.o.Logger.Error(oneCopyDamaged, "dir", s.o.Dir)
		s.requestCheckpoint()
	}
	for {
		err := s.recover(ctx, c, failures)
		if err == nil {
			return nil
		}
		if errors.Is(err, errRecoverAgain) {
			if err := s.forgetPartitions(); err != nil {
				return err
			}
			continue
		}
		if !vfs.Temporary(err) {
			return errors.Join(err, last) // ctx may have ended
		}
		warned := last != nil
		last = err
		if vfs.NoSpace(err) {
			s.space.DropReserve()
			s.space.Yield() // no deletion can use that space before the node has started
		}
		if !warned {
			s.o.Logger.Error("recovery is waiting: no space left in the data directory, or too many open files", "dir", s.o.Dir, "error", err)
		}
		if err := s.forgetPartitions(); err != nil {
			return err
		}
		if !clock.Sleep(ctx, s.o.Clock, spaceRetry) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// forgetPartitions undoes a recovery in memory.
func (s *Store) forgetPartitions() error {
	err := s.closeLogs()
	s.mu.partitions, s.mu.dirty = map[kafka.TopicPartition]*Partition{}, nil
	s.mu.sorted = nil
	s.dirtyCount.Store(0)
	return err
}

// recover replays the WAL. No recovered data counts as durable before it is synced again.
func (s *Store) recover(ctx context.Context, c *checkpoint, failures map[kafka.TopicPartition]*setbacks) error {
	started := s.o.Clock.Now()
	r := recovery{s: s, survey: newSurvey(c)}
	r.carried = slices.ContainsFunc(c.carried, func(g gathered) bool { return len(g) > 0 })
	if !s.wal.Clean() {
		if err := s.replay(c, r.add); err != nil {
			return err
		}
	}
	for id, pl := range r.plans {
		if pl.deleted {
			s.removeLeftover(id)
			continue
		}
		if failures[id] == nil {
			failures[id] = new(setbacks)
		}
		pl.setbacks = failures[id]
		pl.careful, pl.pending = pl.setbacks.last != nil, pl.setbacks.count >= pendingAfter
		pl.p = s.newPartition(id, pl.partitionState)
		s.mu.partitions[id] = pl.p
		s.mu.sorted = nil
	}
	if err := s.removeUnknown(c); err != nil {
		return err
	}
	if !s.unclean {
		s.noteCheckpoints(c)
		return nil
	}
	if err := r.findUnlogged(); err != nil {
		return err
	}
	if err := s.replay(c, func(rec wal.Record) error { return r.gather(ctx, rec) }); err != nil {
		return err
	}
	if err := r.finish(ctx); err != nil {
		return err
	}
	if err := r.checkpoint(); err != nil {
		return err
	}
	for _, pl := range r.late { // after the checkpoint, which needs their state from before the records
		pl.err = pl.postpone()
	}
	if err := r.countFailures(); err != nil {
		return err
	}
	if err := r.logUnconfirmed(); err != nil {
		return err
	}
	if s.wal.Lost() != nil { // a new file tells later starts that the loss is made up for
		if _, err := s.wal.Append(ctx, noOperation.encode(nil)); err != nil {
			return err
		}
	}
	s.o.Logger.Info("recovered after an unclean shutdown", "records", r.records,
		"partitions", r.partitions, "bytes", r.bytes.Load(), "took", s.o.Clock.Now().Sub(started))
	return nil
}

// removeUnknown removes directories without a partition: deletions that a power loss reverted, and
// creations that did not become durable. It needs a checkpoint to know the partitions.
func (s *Store) removeUnknown(c *checkpoint) error {
	if c.from <= 1 {
		return nil
	}
	dir := path.Join(s.o.Dir, partitionsDir)
	names, err := s.o.FS.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return missing(dir, path.Join(s.o.Dir, checkpointName))
	}
	if err != nil {
		return err
	}
	if err := s.checkAnyFiles(lists.Filter(names, isPartitionDir)); err != nil {
		return err
	}
	for _, name := range names {
		id, ok := parsePartitionDir(name)
		if !ok { // such as an operator's copy
			continue
		}
		if p := s.mu.partitions[id]; p != nil {
			if err := p.setUnknownAside(); err != nil {
				return err
			}
			continue
		}
		s.o.Logger.Info("removing a leftover directory that belongs to no partition", "directory", name)
		s.removeLeftover(id)
	}
	return nil
}

// removeLeftover removes the directory of a partition that does not exist. A new partition with the
// same ID recognizes old files by their generation, so an error can wait for the next start.
func (s *Store) removeLeftover(id kafka.TopicPartition) {
	if err := s.o.FS.RemoveAll(s.partitionDir(id)); err != nil {
		s.leftovers.Store(true)
		s.o.Logger.Error("cannot remove the directory of a deleted partition",
			"directory", s.partitionDir(id), "error", err)
	}
}

// finish completes the replay: it truncates the logs to their ends and syncs everything again.
// Syncing many logs would take seconds, so in that case they are left to a checkpoint in the
// background, and most of them are not even opened (canWait). Their new records stay in the WAL
// until that checkpoint, so another recovery would replay them again.
func (r *recovery) finish(ctx context.Context) error {
	var now, late, pending []*plan
	for _, pl := range r.plans {
		switch {
		case pl.deleted:
		case pl.pending:
			if err := r.checkEnd(pl); err != nil {
				return err
			}
			pending = append(pending, pl)
		case pl.canWait():
			late = append(late, pl)
		case len(pl.records) > 0 || pl.rebased || pl.log != nil || pl.unlogged != nil:
			now = append(now, pl)
		}
	}
	r.deferred = len(now)+len(late) > max(r.s.o.RecoverySyncs, 0)
	if !r.deferred || r.s.space.Ask(space.Producers, 2*r.gathered) != nil {
		now, late = append(now, late...), nil
	}
	if err := each(ctx, now, r.alone(r.apply)); err != nil {
		return err
	}
	if err := each(ctx, now, r.alone(r.applyUnlogged)); err != nil {
		return err
	}
	if err := r.checkSalvaged(now); err != nil {
		return err
	}
	if r.diverged.Load() && (len(pending) > 0 || !r.defersBesideEnded(now, late)) {
		if err := each(ctx, late, r.alone(r.apply)); err != nil {
			return err
		}
		r.deferred, now, late = false, append(now, late...), nil
	}
	now = slices.DeleteFunc(now, func(pl *plan) bool { return pl.log == nil })
	r.partitions = len(now) + len(late)
	r.late = late
	err := each(ctx, now, r.alone(func(pl *plan) error {
		if pl.ended && (len(pending) > 0 || r.deferred) {
			if err := pl.leaveGeneration(); err != nil {
				return err
			}
		}
		return pl.p.finishRecovery(pl.log)
	}))
	if err == nil { // in a second pass, so that the logs share the commits of the file system's journal
		err = vfs.SyncAll(now, nil, r.alone(func(pl *plan) error { return pl.settle(r.deferred && !r.needsSync(pl)) }))
	}
	for _, pl := range pending {
		pl.leaveUnopened()
	}
	return cmp.Or(r.countFailures(), err)
}

// needsSync reports whether a replayed log must be synced before the start, even if others are not.
func (r *recovery) needsSync(pl *plan) bool {
	return pl.referenced || pl.careful || pl.truncated() || pl.changed && r.diverged.Load()
}

// defersBesideEnded reports whether syncs are left to the background although logs have ended
// before their last references, as the busy ones do after a power loss under a backlog.
//
// The next recovery must not meet those references again. A checkpoint after them would need all
// logs synced, also thousands of quiet ones. Instead, each log that has ended can move to a new
// generation, in a checkpoint whose replay starts where this one did. That triples its syncs.
func (r *recovery) defersBesideEnded(now, late []*plan) bool {
	if !r.deferred || r.carried || r.s.wal.Lost() != nil {
		return false
	}
	saved := len(late)
	for _, pl := range now {
		switch {
		case pl.unlogged != nil:
			return false
		case pl.ended:
			saved -= 2
		case !r.needsSync(pl):
			saved++
		}
	}
	return saved > 0
}

// checkpoint writes a checkpoint at the end of the replay. If the disk is full, the checkpoint is
// deferred, because the recovered records are durable without it.
func (r *recovery) checkpoint() error {
	s := r.s
	if r.deferred {
		s.retrySync() // write the checkpoint in the background, so that the next recovery is short
		return r.checkpointEnded()
	}
	if s.dirtyCount.Load() == 0 {
		err := s.writeCheckpoint(s.wal.Durable())
		// If a log has diverged from the WAL, recovery must not end without this checkpoint. The
		// WAL's next group declares all earlier references synced, so another replay would take a
		// reference that never reached the disk for damage. And records recovered beyond the WAL's
		// end are recorded only in the checkpoint.
		if err == nil || !vfs.Temporary(err) || r.diverged.Load() {
			return err
		}
	} else if r.diverged.Load() {
		return r.noSpace()
	}
	s.o.Logger.Warn("recovered without a checkpoint: no space left; retrying", "dir", s.o.Dir)
	s.syncDeferred.Store(true)
	s.retrySync()
	return nil
}

// checkpointEnded records the new generations of the logs that have ended; see defersBesideEnded.
func (r *recovery) checkpointEnded() error {
	if !r.diverged.Load() {
		return nil
	}
	for _, pl := range r.plans {
		if pl.ended && pl.p.dirty.Load() { // see settle
			return r.noSpace()
		}
	}
	return r.s.writeCheckpointKeeping(r.s.wal.Durable(), r.s.replayedFrom)
}

func (r *recovery) noSpace() error {
	return &fs.PathError{Op: "write", Path: path.Join(r.s.o.Dir, checkpointName), Err: syscall.ENOSPC}
}

// settle syncs a recovered log, or leaves that to the next checkpoint.
func (pl *plan) settle(deferred bool) error {
	if deferred {
		pl.p.markDirty()
		pl.ends()
		return nil
	}
	_, err := pl.log.Sync()
	if err != nil && vfs.Temporary(err) {
		// There is no space for indexes or snapshots. The records are durable in the WAL and the
		// segments, as long as the WAL is not released.
		pl.p.markDirty()
		err = pl.log.SyncData()
	}
	if err != nil {
		return fmt.Errorf("sync partition %s: %w", pl.p.id, err)
	}
	pl.ends()
	return nil
}

// finishRecovery ends the replay of a log, and reports the damage that it has found.
func (p *Partition) finishRecovery(l *log.Log) error {
	found := l.Damaged()
	if err := l.FinishRecovery(); err != nil {
		return err
	}
	for _, d := range l.Damaged() { // others have proven intact, or were reported when they were found
		if slices.ContainsFunc(found, func(f log.Damage) bool { return f.First == d.First }) {
			p.damaged(d)
		}
	}
	_, err := l.DropBelowLogStart() // repeat a deletion that a crash reverted
	return err
}

// ends sets the partition's start, end and durable end from the recovered log.
func (pl *plan) ends() {
	pl.p.logEnd.Store(int64(pl.log.LogEnd()))
	pl.p.durable.Store(int64(pl.log.LogEnd()))
	pl.p.logStart.Store(int64(pl.log.LogStart()))
}
