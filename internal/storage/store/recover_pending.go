package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"slices"
	"syscall"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
)

// An error in the files of one partition does not stop the start. Recovery begins again, as after a
// crash, and is careful with that partition: it reads back what the disk has, and writes only what
// is missing. If that fails too, the partition is pending: its replay is still to come.
//
// Suppose that root has copied a partition's directory after a crash. The records since the last
// checkpoint may exist only in the WAL. So each checkpoint carries them until the log opens, and a
// start replays them before the WAL. Meanwhile the partition is unreadable (unreadable.go). Below
// the level of compat.CarriedRecords they stay in the WAL instead, and the node stops once it is
// full.
//
// Sometimes only the files can tell where a log ends; see checkEnd. The end that this process has
// published cannot move, so such a partition gets no epoch and stays closed until the next start.

// pendingAfter is the number of failed attempts from which a partition is pending.
const pendingAfter = 2

// setbacks is what the failed attempts to replay a partition have shown.
type setbacks struct {
	last       error
	count      int      // without those after which a file was renewed
	renewed    []string // see renew
	failedSync error    // a sync that this process must not repeat, so the partition stays pending
}

// errRecoverAgain ends a recovery in which a partition has failed.
var errRecoverAgain = errors.New("the recovery of a partition has failed")

// alone wraps a step of the recovery, so that an error affects only its partition.
func (r *recovery) alone(step func(*plan) error) func(*plan) error {
	return func(pl *plan) error {
		if pl.err != nil {
			return nil
		}
		err := step(pl)
		if err == nil || vfs.Temporary(err) {
			return err
		}
		pl.err = err
		return nil
	}
}

// countFailures returns errRecoverAgain if a partition has failed.
func (r *recovery) countFailures() (again error) {
	for _, pl := range r.plans {
		if pl.err == nil {
			continue
		}
		if err := pl.noteSetback(pl.err); err != nil {
			return err
		}
		again = errRecoverAgain
		r.s.o.Logger.Warn("cannot recover a partition; trying again", "partition", pl.p.name(), "error", pl.err)
	}
	return again
}

// noteSetback prepares the next attempt after an error. It returns the error if that is fatal.
//
// The kernel reports a failed sync only once, so the next one would succeed without making anything
// durable. Therefore the file is replaced by a new one, which does not need the failing sector
// either. If that is impossible, as for a directory, this process leaves the partition alone.
func (pl *plan) noteSetback(err error) error {
	b, dir := pl.setbacks, pl.p.s.partitionDir(pl.p.id)
	b.last = err
	file, ok := errors.AsType[*fs.PathError](err)
	if !ok || b.failedSync != nil {
		b.count++
		return nil
	}
	failedSync, inside := vfs.IsSync(file), path.Dir(file.Path) == dir
	if failedSync && !inside && file.Path != dir { // other partitions depend on that directory
		return err
	}
	broken := failedSync || errors.Is(file, syscall.EIO)
	if broken && inside && !slices.Contains(b.renewed, file.Path) {
		b.renewed = append(b.renewed, file.Path)
		failed := renew(pl.p.s.o.FS, file.Path)
		if failed == nil {
			pl.p.s.o.Logger.Warn("replaced a file after an I/O error; check the disk", "error", err)
			return nil
		}
		failedSync = failedSync || vfs.IsSync(failed)
	}
	b.count++
	if failedSync {
		b.count = pendingAfter
		b.failedSync = fmt.Errorf("%w; check the disk, and start the node again", err)
	}
	return nil
}

// renew replaces a file by a copy, whose bytes replay then compares with the WAL's checksums. An
// index or a temporary file is only removed, because replay writes it again.
func renew(fsys vfs.FS, name string) error {
	if ext := path.Ext(name); ext == ".index" || ext == vfs.TempSuffix {
		if err := fsys.Remove(name); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	from, err := fsys.Open(name)
	if err != nil {
		return err
	}
	defer from.Close()
	temp := name + vfs.TempSuffix
	_ = fsys.Remove(temp) // a crash may have left it; otherwise Create reports the error
	to, err := fsys.Create(temp)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.NewOffsetWriter(to, 0), io.NewSectionReader(from, 0, math.MaxInt64))
	if err == nil {
		err = to.Sync()
	}
	if err = errors.Join(err, to.Close()); err == nil {
		err = fsys.Rename(temp, name)
	}
	if err != nil {
		_ = fsys.Remove(temp) // the next recovery removes it, too
		return err
	}
	return fsys.SyncDir(path.Dir(name))
}

// checkEnd notes whether only the files of a pending partition can tell its end: they may continue
// beyond the WAL's records, or lack the bytes of an unconfirmed reference. A guess would either
// drop acknowledged records, or turn a torn write into damage.
func (r *recovery) checkEnd(pl *plan) error {
	if pl.lastReference != 0 && !r.confirmed(pl, pl.lastReference) {
		pl.confirmedUntil = cmp.Or(pl.confirmedUntil, r.referencesUntil, 1)
		pl.records.add(pl.epochRecord(pl.p.id, noGeneration, pl.unconfirmed()))
	} else if pl.confirmedUntil = 0; pl.unlogged == nil {
		return nil
	}
	next := "Then start the node again"
	if pl.killed { // only this boot knows that the files have acknowledged records
		next += ", before the machine reboots"
	}
	pl.endUnknown = fmt.Errorf("only the files of partition %s tell where it ends after the crash: %w. %s. %s",
		pl.p.name(), pl.setbacks.last, pl.p.pendingAdvice(), next)
	if r.s.wal.Lost() != nil { // no later start would know that its files have the only copy
		return pl.endUnknown
	}
	return nil
}

// unconfirmed encodes plan.confirmedUntil as the start of a leader epoch, so that it can be stored
// without a new kind of WAL record. The record names noGeneration, which no log has, so a release
// that does not know this use ignores it.
func (pl *plan) unconfirmed() kafka.EpochOffset {
	return kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: kafka.Offset(pl.confirmedUntil)}
}

// epochRecord builds the WAL record for the start of an epoch. It was not read from the WAL, so it
// borrows the LSN of the partition's creation.
func (st *partitionState) epochRecord(id kafka.TopicPartition, generation uint64, e kafka.EpochOffset) wal.Record {
	op := operation{kind: opEpoch, id: id, generation: generation, epoch: e.Epoch, offset: e.Offset}
	return wal.Record{LSN: st.created, Data: op.encode(nil)}
}

// logUnconfirmed notes in the WAL which references of pending partitions are still unconfirmed.
//
// A reference is a WAL record whose batches are only in the segment. The WAL's next group declares
// that the batches of all earlier references are synced, but this recovery could not check those of
// a pending partition. Without the note, a later start would take a torn write there for damage.
// The notes are lazy entries, so they become durable together with that group.
func (r *recovery) logUnconfirmed() error {
	for _, p := range r.s.pendingPartitions() {
		if pl := r.plans[p.id]; pl.endUnknown != nil && pl.confirmedUntil != 0 {
			rec := pl.epochRecord(p.id, noGeneration, pl.unconfirmed())
			if _, err := r.s.submitEntry(&wal.Entry{Head: rec.Data, Lazy: true}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *Partition) pendingAdvice() string {
	return fmt.Sprintf("Correct the owner and permissions of %s, or replace that directory with a copy; "+
		"in a cluster, you can also remove it", p.s.partitionDir(p.id))
}

// leaveUnopened takes the log's end from the WAL, and leaves the replay to plan.open.
func (pl *plan) leaveUnopened() {
	p, end := pl.p, pl.logged().EndOffset
	p.late = pl
	p.logEnd.Store(int64(end))
	p.durable.Store(int64(end))
	p.markPending()
}

// markPendingAfter is for a partition whose postponed replay has failed. The caller holds the slot
// p.opening.
func (p *Partition) markPendingAfter(err error) {
	if fatal := p.late.noteSetback(err); fatal != nil {
		p.s.fail(fatal)
	}
	p.markPending()
}

// pendingReplay is what a later start needs to replay a pending partition. It is never modified.
type pendingReplay struct {
	partitionState
	generation uint64
	records    gathered
	endUnknown error
}

// markPending keeps the partition's records until the log is open. The caller holds the slot
// p.opening.
func (p *Partition) markPending() {
	p.late.careful, p.late.pending = true, true
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.pending = &pendingReplay{p.late.partitionState, p.late.generation, p.late.records, p.late.endUnknown}
}

// pending returns nil unless the partition is pending.
func (p *Partition) pending() *pendingReplay {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.pending
}

// EndUnknown returns an error if the log's end is a guess, on which no election may rest.
func (p *Partition) EndUnknown() error {
	if replay := p.pending(); replay != nil {
		return replay.endUnknown
	}
	return nil
}

// carriesPending reports whether checkpoints carry the records of pending partitions. Once one has,
// the WAL has released them, so all must, even before the cluster's level is known.
func (s *Store) carriesPending() bool {
	if s.has(compat.CarriedRecords) {
		s.carries.Store(true)
	}
	return s.carries.Load()
}

// carry adds a pending partition to a checkpoint. epoch may have begun after its records.
func (c *checkpoint) carry(id kafka.TopicPartition, replay *pendingReplay, epoch kafka.EpochOffset) {
	var later gathered
	if epoch != replay.epoch {
		later.add(replay.epochRecord(id, replay.generation, epoch))
	}
	c.partitions = append(c.partitions, checkpointEntry{id, replay.partitionState})
	c.carried = append(c.carried, replay.records, later)
}

// replayCarried passes the carried records to fn.
func (c *checkpoint) replayCarried(fn func(wal.Record) error) error {
	for _, records := range c.carried {
		err := records.each(func(rec wal.Record) error {
			rec.ReferencesUntil = c.from
			return fn(rec)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// replay passes all records that follow a checkpoint's states to fn.
func (s *Store) replay(c *checkpoint, fn func(wal.Record) error) error {
	if err := c.replayCarried(fn); err != nil {
		return err
	}
	return s.wal.Replay(c.from, fn)
}

func (s *Store) pendingPartitions() []*Partition {
	return lists.Filter(s.Partitions(), func(p *Partition) bool { return p.pending() != nil && !p.deleting.Load() })
}

// retryPending tries to open the pending partitions. It returns an error only if they keep the WAL
// full.
func (s *Store) retryPending() error {
	for _, p := range s.pendingPartitions() {
		_, err := p.opened()
		if err != nil && !s.carriesPending() && s.wal.Full() && !p.deleting.Load() {
			return fmt.Errorf("the write-ahead log is full, because it keeps the records of partition %s: %w. %s",
				p.name(), err, p.pendingAdvice())
		}
	}
	return nil
}

// leaveGeneration makes later recoveries ignore the WAL's records of a log that has ended before
// them. A checkpoint does that, unless other partitions keep those records in the WAL.
func (pl *plan) leaveGeneration() error {
	epoch := pl.log.Epoch()
	if _, err := pl.log.TruncateTo(pl.log.LogEnd()); err != nil {
		return err
	}
	return pl.p.addEpoch(pl.log, epoch)
}

// allSynced is survey.referencesUntil for a log whose end has been published, and cannot move back.
const allSynced wal.LSN = math.MaxUint64
