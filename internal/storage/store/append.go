package store

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
	"chronik/internal/storage/wal"
)

// ErrAppendFailed marks the error of an append that failed after its space was reserved. A leader
// resigns on this error.
var ErrAppendFailed = errors.New("append failed")

// Result is the result of an append.
type Result struct {
	BaseOffset    kafka.Offset
	LastOffset    kafka.Offset // offset of the last record, inclusive
	LogAppendTime int64        // milliseconds since 1970; -1 unless the topic uses LogAppendTime
	Duplicate     bool         // an idempotent producer repeated a batch: the offsets are those of the original
}

// EndOffset returns the offset after the last record.
func (r Result) EndOffset() kafka.Offset { return r.LastOffset + 1 }

// Append appends validated batches as the leader of epoch, in the order of the calls: it assigns
// offsets in place, writes the batches to the segment and submits them to the WAL. It does not
// wait for the disk; see OnDurable. The caller may reuse batches. Errors are those of
// log.Log.Append and KAFKA_STORAGE_ERROR. After an error nothing was appended; the error matches
// ErrAppendFailed if the append was attempted.
func (p *Partition) Append(batches []byte, epoch kafka.LeaderEpoch, origin record.Origin) (Result, error) {
	return p.appendLed(batches, epoch, origin, byLeader)
}

// AppendHeld is like Append, but requests no sync, so that several appends can share one. The
// caller must call RequestCommit after the last append.
func (p *Partition) AppendHeld(batches []byte, epoch kafka.LeaderEpoch, origin record.Origin) (Result, error) {
	return p.appendLed(batches, epoch, origin, byHeldLeader)
}

func (p *Partition) appendLed(batches []byte, epoch kafka.LeaderEpoch, origin record.Origin, by appender) (Result, error) {
	return p.append(operation{kind: opAppend}, batches, by, rankOf(origin), func(l *log.Log) (log.Placement, error) {
		return p.writeLed(l, batches, epoch, origin)
	})
}

// ErrEndMoved is the error of AppendIfEnd for a log that ends elsewhere.
var ErrEndMoved = kafka.ErrOffsetNotAvailable.With("the log does not end at the expected offset")

// AppendIfEnd is like Append, but only if the log ends at the given offset. No other append can
// come between the comparison and the write, so a caller that has read the log up to end knows all
// records before its own.
func (p *Partition) AppendIfEnd(
	end kafka.Offset, batches []byte, epoch kafka.LeaderEpoch, origin record.Origin,
) (Result, error) {
	write := func(l *log.Log) (log.Placement, error) {
		if l.LogEnd() != end {
			return log.Placement{}, ErrEndMoved
		}
		return p.writeLed(l, batches, epoch, origin)
	}
	return p.append(operation{kind: opAppend}, batches, byLeader, rankOf(origin), write)
}

func (p *Partition) writeLed(
	l *log.Log, batches []byte, epoch kafka.LeaderEpoch, origin record.Origin,
) (log.Placement, error) {
	if epoch < p.fence {
		return log.Placement{}, fmt.Errorf("append to %s in leader epoch %d, the current one is %d: %w",
			p.name(), epoch, p.fence, log.ErrNotAtEnd)
	}
	return l.Append(batches, epoch, origin)
}

// Follow ends leadership: it waits for the running append, and later appends of older epochs are
// rejected. Until StartEpoch, retention follows the leader's log start.
func (p *Partition) Follow(epoch kafka.LeaderEpoch) {
	p.lockAppend()
	defer p.unlockAppend()
	p.assume(roleFollowing, epoch)
}

// Mirror makes this node the leader of a partition whose records are copied from another cluster.
// AppendReplicated and AppendCompacted append them with their original leader epochs. Unlike
// StartEpoch, it adds no epoch to the log.
func (p *Partition) Mirror(epoch kafka.LeaderEpoch) {
	p.lockAppend()
	defer p.unlockAppend()
	p.assume(roleMirroring, epoch)
	p.s.reclaim.Retention.Leads(p.reclaimable())
}

// AppendReplicated appends a leader's batches at the log end. The error is log.ErrNotAtEnd if they
// do not start there. With hold, the caller has to make them durable by calling Commit. After an
// error, some of the batches may have been appended.
func (p *Partition) AppendReplicated(batches []byte, hold bool) (Result, error) {
	head, rest := log.CutUntimed(batches)
	if len(rest) == 0 {
		return p.appendReplicated(batches, hold)
	}
	first, err := p.appendReplicated(head, false) // commit this part now: after an error in the rest, the caller would not call Commit
	if err != nil {
		return first, err
	}
	r, err := p.appendReplicated(rest, hold)
	r.BaseOffset = first.BaseOffset
	return r, err
}

func (p *Partition) appendReplicated(batches []byte, hold bool) (Result, error) {
	p.noteReplicated()
	by := byFollower
	if hold {
		by = byHeldFollower
	}
	r, err := p.append(operation{kind: opAppend}, batches, by, p.copyRank(batches), func(l *log.Log) (log.Placement, error) { return l.AppendAt(batches) })
	if err == nil {
		p.replicated(int64(len(batches)))
	}
	return r, err
}

// AppendCompacted appends a range of a leader's compacted log at the log end. The error is
// log.ErrNotAtEnd if the range does not start there. The caller may reuse the range.
func (p *Partition) AppendCompacted(s *log.CompactedRange) (Result, error) {
	p.noteReplicated()
	op := operation{kind: opAppendCompacted, epochs: s.Epochs, deletes: s.Deletes, compacted: s.Compacted}
	return p.append(op, s.Batches, byFollower, p.copyRank(s.Batches), func(l *log.Log) (log.Placement, error) {
		at, err := l.AppendCompacted(s)
		at.BaseOffset = s.From
		return at, err
	})
}

// Commit syncs the entries submitted to the WAL for all partitions, if possible on the caller's
// goroutine; see wal.Log.Commit.
func (p *Partition) Commit() { p.s.wal.Commit() }

// RequestCommit is like Commit, but does not wait; see wal.Log.Request.
func (p *Partition) RequestCommit() { p.s.wal.Request() }

// appender is the role of the caller of an append.
type appender int

const (
	byLeader       appender = iota
	byHeldLeader            // a leader that will call RequestCommit
	byFollower              // a follower, with its leader's batches
	byHeldFollower          // a follower that will call Commit
)

func (a appender) leads() bool { return a == byLeader || a == byHeldLeader }
func (a appender) holds() bool { return a == byHeldLeader || a == byHeldFollower }

func (p *Partition) append(op operation, batches []byte, by appender, rank space.Rank, write func(*log.Log) (log.Placement, error)) (Result, error) {
	p.lockAppend()
	defer p.unlockAppend()
	if err := p.usable(); err != nil {
		return Result{}, err
	}
	l, err := p.opened()
	if err != nil {
		return Result{}, storageError(err)
	}
	if err := p.s.admit(rank, int64(len(batches))); err != nil {
		return Result{}, err
	}
	bypasses, err := p.route(l, op.kind, batches)
	if err != nil {
		return Result{}, err
	}
	at, err := write(l)
	if err != nil {
		if err = p.appendError(err); errors.Is(err, ErrAppendFailed) {
			p.markDirty() // a clean stop has to sync the truncation of the partial write
		}
		return Result{}, err
	}
	r := Result{BaseOffset: at.BaseOffset, LastOffset: at.EndOffset - 1, LogAppendTime: at.LogAppendTime, Duplicate: at.Duplicate}
	if at.Duplicate {
		return r, nil
	}
	if at.Rolled {
		p.s.reclaim.Retention.Rolled(p.reclaimable())
	}
	p.segment.Store(at.Segment)
	p.markDirty()
	p.assertAppended(&at)
	p.logEnd.Store(int64(at.EndOffset))
	if bypasses {
		// If this note is lost, no record is. A recovery then merely takes a damaged byte among
		// these batches for a torn write.
		p.noteUnlogged(at.Generation, record.Batch(batches).LeaderEpoch())
		err = p.bypassed(&at)
	} else {
		err = p.submitAppend(&op, batches, by, rank, &at)
	}
	if err != nil {
		return Result{}, fmt.Errorf("%w (%w)", err, ErrAppendFailed)
	}
	if at.Reserved > 0 {
		p.s.space.Used(at.Reserved)
	}
	p.sinceSnapshot.Add(at.Length)
	p.written.Add(at.Length)
	p.s.appended(at.Length)
	p.s.producers.grown()
	return r, nil
}

// submitAppend submits batches to the WAL after they were written to the log.
func (p *Partition) submitAppend(op *operation, batches []byte, by appender, rank space.Rank, at *log.Placement) error {
	op.id = p.id
	op.generation = at.Generation
	op.segment, op.position = at.Base, at.Position
	op.length = uint32(at.Length)
	op.crc = at.CRC
	op.first, op.end = at.BaseOffset, at.EndOffset
	lazy := p.acknowledgesEarly()
	if lazy && by.leads() {
		lazy = !at.InMemory && p.noteUnlogged(at.Generation, record.Batch(batches).LeaderEpoch())
	}
	if p.head == nil {
		p.head = new([]byte)
	}
	*p.head = op.encode((*p.head)[:0])
	e := wal.Entry{
		Head: *p.head, Body: batches, Stream: &p.stream, End: int64(op.end), Lazy: lazy, AwaitCommit: by.holds(),
	}
	if by.leads() && rank == space.Producers { // validation has checked the batches' own CRCs, from which this one is derived
		e.BodyCRC = at.CRC
	}
	// A sync writes the tail, too. But on the way to the page cache, its appends are small, and
	// should share one write.
	if at.Length > 0 && (!at.InMemory || p.s.sparesCache()) {
		e.Reference = at.Segment
	}
	if _, err := p.s.submitEntry(&e); err != nil {
		return err
	}
	if !e.ByReference { // otherwise the group commit syncs the segment
		p.s.countForWriteBack(p, at, p.s.wal.Bulk())
	}
	if lazy {
		p.advance(int64(at.EndOffset))
	}
	if op.kind == opAppend {
		p.wantBypass(at.Generation)
	}
	return nil
}

// inBacklog reports whether the WAL wants to refer to an append of n bytes, whose segment is then
// synced at once.
func (p *Partition) inBacklog(n int) bool { return p.s.wal.InBacklog(&p.stream, n) }

// appendError maps an error of the log or the file system.
func (p *Partition) appendError(err error) error {
	switch {
	case errors.As(err, new(*kafka.Error)), errors.Is(err, log.ErrNotAtEnd):
		return err
	case vfs.NoSpace(err):
		return fmt.Errorf("%w (%w)", kafka.ErrKafkaStorageError.With("no space left for partition %s: free space in %s", p.name(), p.s.o.Dir), ErrAppendFailed)
	}
	if vfs.TooManyOpen(err) {
		return fmt.Errorf("%w (%w)", kafka.ErrKafkaStorageError.With("cannot append to partition %s: "+
			"too many open files; raise the limit (ulimit -n)", p.name()), ErrAppendFailed)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = errors.Join(err, p.restoreDir())
	}
	p.s.o.Logger.Error("append failed", "partition", p.name(), "error", err)
	p.s.failIfSync(err)
	p.s.erasure.appendFailed.Store(true)
	return fmt.Errorf("%w (%w)", storageError(err), ErrAppendFailed)
}

// storageError maps an error without a protocol code to KAFKA_STORAGE_ERROR.
func storageError(err error) error {
	if errors.As(err, new(*kafka.Error)) {
		return err
	}
	return fmt.Errorf("%w", kafka.ErrKafkaStorageError.With("%v", err))
}

// markDirty queues the partition for the next checkpoint. Call it after writing to the segment and
// before submitting to the WAL; see the package's invariants.
func (p *Partition) markDirty() {
	if p.dirty.Load() {
		return
	}
	// The flag is set under the mutex, so that whoever sees it can rely on the list.
	s := p.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if !p.dirty.Swap(true) {
		s.dirtyCount.Add(1)
		s.mu.dirty = append(s.mu.dirty, p)
	}
}

// forgetDeletedLocked removes deleted partitions from the dirty list once they may make up half of
// the list. Otherwise they would remain in memory until the next checkpoint, which is far away on a
// node with few writes.
func (s *Store) forgetDeletedLocked() {
	if s.mu.deleted++; s.mu.deleted < 256 || 2*s.mu.deleted < len(s.mu.dirty) {
		return
	}
	s.mu.deleted = 0
	before := len(s.mu.dirty)
	s.mu.dirty = slices.DeleteFunc(s.mu.dirty, func(p *Partition) bool { return s.mu.partitions[p.id] != p })
	s.dirtyCount.Add(int64(len(s.mu.dirty) - before))
}
