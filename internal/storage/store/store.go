package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/storage/log"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/space"
	"chronik/internal/storage/wal"
)

// ErrClosed is returned by a closed store.
var ErrClosed = errors.New("store is closed")

// Store is the storage of a node. Its methods are safe for concurrent use.
type Store struct {
	o          Options
	lock       io.Closer
	identity   Identity
	wal        *wal.Log
	files      *log.Files
	space      *space.Disk
	walSpace   *space.Disk // the same as space, unless separate
	reclaim    reclaim.Jobs
	producers  producerMemory
	bypass     bypassList
	scrub      scrubber
	erasure    walErasure
	configs    config.TopicSet
	boot       string // the ID of the machine's current boot; see vfs.FS.Boot
	unclean    bool   // the start has replayed the WAL
	end        lastEnd
	cleanStart wal.LSN // the WAL's position at a clean start; 0 after an unclean shutdown

	released     atomic.Uint64 // the LSN below which this process has released the WAL
	replayedFrom wal.LSN       // the first record that the start has needed
	carries      atomic.Bool   // see carriesPending
	carried      atomic.Int64  // bytes of carried records in a checkpoint, for whose next copy space stays free

	layout   layout
	separate bool        // the WAL has a directory of its own: layout.wanted
	claimed  bool        // claimTarget has succeeded
	marks    marks       // used only if separate
	walLock  io.Closer   // the lock of wal.dir, which is also in held
	held     []io.Closer // the locks of WAL directories, and the marks

	mu struct {
		sync.Mutex
		partitions map[kafka.TopicPartition]*Partition
		// sorted returns the values of partitions in order, and is called without the mutex. It is
		// nil after a change.
		sorted   func() []*Partition
		dirty    []*Partition // partitions with unsynced appends, oldest first
		deleted  int          // partitions deleted since dirty was last filtered
		closed   bool
		unlogged unloggedSlots
		// creatingFrom keeps checkpoints from skipping a partition that is logged as created, but
		// not in partitions yet. It is at most the LSN of that creation; 0 if there is none.
		creatingFrom wal.LSN
		kept         []Kept // as keptLoop has last listed them
	}
	leftovers     atomic.Bool           // the directory of a deleted partition could not be removed
	unerased      atomic.Pointer[error] // see Unerased
	asideWarnings clock.LogLimit[struct{}]
	keptAdded     chan struct{} // wakes keptLoop
	keptLoans     lists.Shared  // by *Partition, the func() that ends the loan for its last copy; see Keep

	fatal atomic.Pointer[error]
	level atomic.Pointer[func() compat.Level] // see FollowLevel

	checkpointFile clock.Slot  // held while the file is replaced
	logged         bool        // revokeClean has run; set under checkpointFile
	pastCleanStart atomic.Bool // caches crashWouldShow, to spare appends the WAL's mutex

	walBytes        int64        // the size at which the WAL is full
	written         atomic.Int64 // bytes appended since Open
	sinceCheckpoint atomic.Int64 // bytes logged since the last checkpoint, including those stored by reference
	dirtyCount      atomic.Int64
	checkpoints     atomic.Int64
	refused         atomic.Int64  // appends that have found no space
	creating        chan struct{} // one-slot semaphore, held while a partition is created
	syncSlot        chan struct{} // one-slot semaphore, held during syncs of segments and checkpoints
	syncWanted      chan struct{}
	cacheDrops      chan *Partition // the partitions whose cached pages cacheLoop should drop
	writeBack       writeBack
	readers         readers
	stop            chan struct{}
	background      sync.WaitGroup
	running         atomic.Bool // the goroutines of Run are running
	draining        atomic.Bool // stopBackground has begun
	walFull         atomic.Bool
	checkpointDue   atomic.Bool // a checkpoint is wanted, however little was logged
	closing         atomic.Bool // Close has begun to sync the logs
	syncDeferred    atomic.Bool // the last background sync found no space
}

// Identity returns the identity of the data directory.
func (s *Store) Identity() Identity {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.identity
}

// CreatePartition creates a partition, or reconfigures the existing one. It does not wait for the
// disk: the creation becomes durable no later than any operation on the partition.
func (s *Store) CreatePartition(id kafka.TopicPartition, c config.Topic) (*Partition, error) {
	s.creating <- struct{}{}
	defer func() { <-s.creating }()
	s.mu.Lock()
	p, closed := s.mu.partitions[id], s.mu.closed
	s.mu.creatingFrom = s.wal.Next() // a checkpoint without the partition must not start after its creation
	s.mu.Unlock()
	defer s.created(nil)
	if p != nil && p.deleting.Load() {
		return nil, kafka.ErrKafkaStorageError.With("partition %s is being deleted; try again", id)
	}
	if p != nil {
		p.reconfigure(c)
		return p, nil
	}
	if closed {
		return nil, ErrClosed
	}
	lsn, err := s.submit(&operation{kind: opCreate, id: id})
	if err != nil {
		return nil, err
	}
	p = s.newPartition(id, newState(lsn))
	p.reconfigure(c)
	s.created(p)
	return p, nil
}

// created ends a creation; p is nil if it failed.
func (s *Store) created(p *Partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.creatingFrom = 0
	if p != nil {
		s.mu.partitions[p.id] = p
		s.mu.sorted = nil
	}
}

// Partition returns a partition, or nil.
func (s *Store) Partition(id kafka.TopicPartition) *Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.partitions[id]
}

// Partitions returns all partitions, sorted. Checkpoints and other periodic jobs call it, so it
// sorts only after a change, and not under the mutex, which appends need.
func (s *Store) Partitions() []*Partition {
	s.mu.Lock()
	if s.mu.sorted == nil {
		list := slices.AppendSeq(make([]*Partition, 0, len(s.mu.partitions)), maps.Values(s.mu.partitions))
		s.mu.sorted = sync.OnceValue(func() []*Partition {
			slices.SortFunc(list, func(a, b *Partition) int { return a.id.Compare(b.id) })
			return list
		})
	}
	sorted := s.mu.sorted
	s.mu.Unlock()
	return slices.Clone(sorted())
}

// Reconfigure changes the configuration of a partition, if it exists.
func (s *Store) Reconfigure(id kafka.TopicPartition, c config.Topic) {
	if p := s.Partition(id); p != nil {
		p.reconfigure(c)
	}
}

// DeletePartition durably logs the deletion and then removes the files. Readers keep the files that
// they have open. It is no error if the partition does not exist.
func (s *Store) DeletePartition(ctx context.Context, id kafka.TopicPartition) error {
	p := s.Partition(id)
	if p == nil {
		return nil
	}
	if err := p.lockChange(ctx); err != nil {
		return err
	}
	defer p.unlockChange()
	p.lockAppend()
	defer p.unlockAppend()
	if s.Partition(id) != p {
		return nil
	}
	p.deleting.Store(true)
	op := operation{kind: opDelete, id: id}
	lsn, err := s.submit(&op)
	if err != nil {
		return err
	}
	// From here on the deletion takes place even if the caller stops waiting.
	if err := s.wal.WaitDurable(context.WithoutCancel(ctx), lsn); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.mu.partitions, id)
	s.mu.sorted = nil
	s.forgetDeletedLocked()
	s.mu.unlogged.release(p.unlogged)
	s.mu.Unlock()
	p.reviewBypass()
	err = p.removeFiles()
	p.endKeptLoan()
	if err != nil {
		s.leftovers.Store(true)
	}
	return err
}

func (s *Store) partitionDir(id kafka.TopicPartition) string {
	return path.Join(s.o.Dir, partitionsDir, id.String())
}

// fail handles the first error after which the disk cannot be trusted.
func (s *Store) fail(err error) {
	err = s.causeOf(err)
	if s.fatal.CompareAndSwap(nil, &err) {
		if s.wal != nil {
			s.wal.Abort(err) // stop acknowledgements, and end waits for space in the WAL
		}
		s.reportFatal(err)
	}
}

// failed returns the error after which nothing can be made durable, or nil.
func (s *Store) failed() error {
	if err := s.fatal.Load(); err != nil {
		return kafka.ErrKafkaStorageError.With("storage failed: %v", *err)
	}
	return nil
}

func (s *Store) errorf(format string, args ...any) error {
	return fmt.Errorf("data directory %s: %w", s.o.Dir, fmt.Errorf(format, args...))
}

// Stats are counters since Open.
type Stats struct {
	WAL             wal.Stats
	Partitions      int
	Dirty           int   // partitions with appends that are not synced to their segments
	Checkpoints     int64 // checkpoints written
	SinceCheckpoint int64 // bytes logged since the last checkpoint
	SpaceRefusals   int64 // appends rejected for lack of space
	DiskFull        bool  // the disk is nearly full
	WALDiskFull     bool  // see Store.WALDiskFull
	Shortened       int64 // bytes deleted before their retention time, because the disk was nearly full
	Scrubbed        int64 // bytes read by the scrub
	ScrubPasses     int64 // completed passes of the scrub
	Damaged         int64 // damaged ranges found
	ForcedSyncs     int64 // files synced only because too many were open
	TailBytes       int64 // memory for the newest bytes of segments
	DirectBytes     int64 // bytes of segments written past the page cache
	Cleaner         reclaim.CleanerStats
}

// Stats returns the current counters.
func (s *Store) Stats() Stats {
	s.mu.Lock()
	n := len(s.mu.partitions)
	s.mu.Unlock()
	cleaner := s.reclaim.Compactor.Stats()
	cleaner.Cramped += s.reclaim.Eraser.Stuck()
	return Stats{
		WAL: s.wal.Stats(), Partitions: n, Dirty: int(s.dirtyCount.Load()), Checkpoints: s.checkpoints.Load(),
		SinceCheckpoint: s.sinceCheckpoint.Load(), SpaceRefusals: s.refused.Load(), DiskFull: s.DiskFull(),
		Shortened: s.reclaim.Relief.Freed(),
		Scrubbed:  s.scrub.bytes.Load(), ScrubPasses: s.scrub.passes.Load(), Damaged: s.scrub.damage.Load(),
		Cleaner: cleaner, WALDiskFull: s.WALDiskFull(), ForcedSyncs: s.files.ForcedSyncs(),
		TailBytes: s.files.TailBytes(), DirectBytes: s.files.DirectBytes(),
	}
}

// Written returns the number of bytes appended to partitions since Open.
func (s *Store) Written() int64 { return s.written.Load() }

// SyncAge returns the duration of the running sync of the WAL; 0 if none is running.
func (s *Store) SyncAge() time.Duration { return s.wal.Stats().SyncRunning }

// Syncs returns the durations of the WAL's syncs since Open.
func (s *Store) Syncs() wal.Syncs { return s.wal.Syncs() }
