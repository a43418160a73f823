package store

import (
	"sync/atomic"
	"time"

	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/space"
	"chronik/internal/storage/wal"
)

// The WAL has a copy of most records, which must not outlive their removal from a log for long
// (docs/reference/erasure.md). The store does not know where those copies are. So after a removal,
// everything that was logged before it has to go.
//
// A busy node gets there for free, by reusing its files. Suppose that a topic is deleted at LSN
// 900, and a file still has an older record eraseDelay later. Then the store retires such files,
// logs an empty operation to move the writer to a new file, and writes a checkpoint. That releases
// the old files like any other checkpoint, so a crash at any point loses nothing. A quiet node does
// not wait, and neither does a node that stops.

const (
	// eraseInterval is how often the store looks for copies of removed records.
	eraseInterval = 15 * time.Second
	eraseDelay    = reclaim.EraseDelay
	// quietBytes is the size of the appends in one eraseInterval below which a node is quiet.
	quietBytes = 16 << 10
	// quietSyncTime is the most that a quiet node's WAL spends in fsyncs in that time. A very slow
	// disk takes few bytes too, and the fsyncs of an erasure would hold up its commits.
	quietSyncTime = eraseInterval / 3
	// smallWALBytes is the size below which a WAL has preallocated no file, so that starting over
	// wastes nothing.
	smallWALBytes = 256 << 10
)

// walErasure is the state of erasure from the WAL. Except for the atomic fields, it belongs to
// eraseLoop, and then to Close.
type walErasure struct {
	wanted atomic.Bool   // records were removed since below was set
	below  wal.LSN       // the records below this LSN have to go; 0 if none do
	waited time.Duration // since below was set
	rest   time.Duration // until a quiet node may give up preallocated files again

	urgent  atomic.Uint64 // the LSN below which records must not wait; see EraseLogged
	hurry   chan struct{}
	hurried time.Time // the last attempt for urgent

	// A checkpoint that cannot write a segment stops the node, so none comes early after a failure.
	appendFailed atomic.Bool
	wary         time.Duration // until the last failed append is forgotten

	syncSeconds     float64 // the WAL's time in fsyncs at the last check
	written         int64   // Store.written at the last check
	loggedAtErasure int64   // wal.Stats.Bytes when files were last retired
}

// eraseLoop erases the copies of removed records from the WAL and from damaged/.
func (s *Store) eraseLoop() {
	s.pauseErasing()
	if s.stopping() {
		return
	}
	s.erasure.wanted.Store(true) // the last process may not have finished
	for ; !s.stopping() && s.failed() == nil; s.pauseErasing() {
		s.eraseSetAside()
		s.checkWALErasure()
	}
}

func (s *Store) checkWALErasure() {
	e := &s.erasure
	written := s.written.Load()
	stats := s.wal.Stats()
	syncSeconds := stats.SyncSeconds + stats.SyncRunning.Seconds()
	e.wary -= eraseInterval
	if e.appendFailed.Swap(false) {
		e.wary = eraseDelay
	}
	quiet := written-e.written < quietBytes && syncSeconds-e.syncSeconds < quietSyncTime.Seconds() && e.wary <= 0
	e.written = written
	e.syncSeconds = syncSeconds
	e.waited += eraseInterval
	e.rest -= eraseInterval
	if !s.walErasurePending() {
		return
	}
	cheap := quiet && (e.rest <= 0 || s.wal.Stats().Bytes-e.loggedAtErasure < smallWALBytes)
	if cheap || e.waited >= eraseDelay {
		s.eraseWAL(quiet)
	}
}

// walErasurePending reports whether the WAL may have removed records. It starts the next wait once
// the last one is over.
func (s *Store) walErasurePending() bool {
	e := &s.erasure
	if s.wal.Holds(e.below) {
		return true
	}
	e.below = 0
	if e.wanted.Swap(false) {
		e.below = s.wal.Next()
		e.waited = 0
	}
	return s.wal.Holds(e.below)
}

// eraseWAL makes one attempt to delete the old files. Unless the node is quiet, the writer moves
// only to a preallocated file, which takes a second attempt, so that no producer notices.
func (s *Store) eraseWAL(quiet bool) {
	e := &s.erasure
	if s.space.Ask(space.Commits, smallWALBytes) != nil || s.walStalled() { // the deletions that free space need the preallocated files
		return
	}
	if !s.carriesPending() && len(s.pendingPartitions()) > 0 { // each attempt would only start another file
		return
	}
	if quiet && e.wanted.Swap(false) {
		e.below = s.wal.Next()
	}
	e.rest = eraseDelay
	e.loggedAtErasure = s.wal.Stats().Bytes
	ready, err := s.wal.Retire(e.below, !quiet)
	if err != nil {
		s.o.Logger.Warn("cannot erase deleted records from the write-ahead log; retrying", "error", err)
	}
	if ready && s.logNothing() {
		_ = s.Checkpoint() // it reports its errors
	}
}

// walStalled reports whether the WAL has failed, or may not make progress for lack of space.
func (s *Store) walStalled() bool {
	return s.wal.Err() != nil || s.wal.Waits() != nil || s.syncDeferred.Load()
}

// logNothing logs an operation without effect, and reports whether it has become durable.
func (s *Store) logNothing() bool {
	lsn, err := s.submitEntry(&wal.Entry{Head: noOperation.encode(nil)})
	if err != nil { // the WAL has failed, and has reported that
		return false
	}
	s.drainTo(func() wal.LSN { return lsn })
	return s.wal.Durable() > lsn
}

// eraseBeforeStop does what cannot wait for the next start. The WAL keeps a small file, by which
// that start recognizes an older checkpoint.
func (s *Store) eraseBeforeStop() {
	if s.o.LeaveWAL || s.failed() != nil {
		return
	}
	s.eraseSetAside()
	for range 2 { // a full WAL needs a checkpoint before it can start another file
		if s.walErasurePending() {
			s.eraseWAL(true)
		}
	}
}
