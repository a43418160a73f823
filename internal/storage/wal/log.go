package wal

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/crc32c"
	"chronik/internal/base/invariant"
	"chronik/internal/base/vfs"
)

// LSN is the number of a record, from 1, for the lifetime of the directory.
type LSN uint64

var (
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("write-ahead log is closed")
	// ErrWaits is returned by Waits while the log cannot write, for lack of disk space or because
	// too many files are open.
	ErrWaits = errors.New("write-ahead log cannot write")
)

// Stream is a sequence of entries that become durable in order, such as a partition of the store.
// Set OnDurable before the first Submit. OnDurable is called in order, at most once for each group
// with entries of the stream, with the End of the last durable entry. It must not block and must
// not call the log.
type Stream struct {
	OnDurable func(end int64)

	// Guarded by Log.mu.
	group      uint64  // the last group with an entry of the stream
	slot       int32   // the stream's index in that group's members
	bytes      int32   // size of the stream's bodies in that group; see addSize
	referenced LSN     // LSN of the stream's last record that is stored by reference
	unsynced   *member // the stream's state in the last written group whose referenced files are not synced yet
	load       streamLoad
}

// Reference is a file with the bodies of entries that the log stores by reference. Sync makes its
// content and name durable. It may be called until the entries are durable.
//
// References keep large appends from being written twice. For a batch of 1 MiB, the log stores only
// a head with the batch's position and checksum in its segment, and the segment is synced in
// parallel with the log. A crash may thus leave the head on the disk without the body.
// Record.ReferencesUntil lets recovery tell that case, in which nothing was acknowledged, from a
// body that was damaged later.
type Reference interface {
	Sync() error
	// BeginSync starts to write the content, and returns its size; see vfs.SyncAll.
	BeginSync() (bytes int64)
}

// Entry is a record to submit. Submit copies the bytes, so the caller may reuse them.
type Entry struct {
	// The record is Head followed by Body, or Head alone if it is stored by reference.
	Head, Body []byte
	BodyCRC    uint32 // the CRC-32C of Body, or 0 if the caller does not have it
	// Reference is the file that already contains Body, at the place that Head describes; nil to
	// always store Body in the log.
	Reference Reference
	Stream    *Stream // may be nil
	End       int64   // passed to Stream.OnDurable once the entry is durable
	// A Lazy entry does not request a sync. It is written with the next group that is synced, or
	// after Options.LazyDelay, or once several MiB wait.
	Lazy bool
	// AwaitCommit says that the submitter will call Commit or Request soon. Like a lazy entry, the
	// entry does not request a sync by itself.
	AwaitCommit bool
	// ByReference is set by Submit if the log has not copied Body.
	ByReference bool
}

// Log is an open write-ahead log. It is safe for concurrent use.
type Log struct {
	o      Options
	files  files
	clean  bool  // Open found the log cleanly shut down
	lost   *Loss // see Lost
	stats  counters
	disk   diskLoad
	direct vfs.DirectWriter

	mu struct {
		sync.Mutex
		filling  *group   // the pending group
		free     []*group // unused groups, which have no buffers
		buffers  [][]byte // free buffers
		buffered int      // number of buffers allocated so far
		writing  bool     // a group is being written, by the writer or a caller of Commit
		turns    int      // how often the writer woke up or yielded; for tests
		budget   budget
		backlog  backlog
		rate     diskRate
		sequence uint64
		next     LSN // the LSN of the next record
		durable  LSN // all records below this LSN are durable
		written  LSN // all records below this LSN are durable, except for referenced bodies
		err      error
		closed   bool
		lazySet  bool          // the timer for lazy entries is running
		wake     chan struct{} // closed when durable, written or err changes; nil if no call waits

		expected  location // of the pending group, during a sync; see prepare.go
		preparing bool
		nextAt    int64 // the probable position of the group after the last one taken; see direct.go
	}
	// copies counts the bodies that are being copied into the pending group. Add and Wait need mu.
	copies sync.WaitGroup

	work       *sync.Cond   // the writer waits for a group to write
	room       *sync.Cond   // submitters wait for space in a group
	groupLimit int          // see groupLimit
	rescued    atomic.Bool  // the current file was a reserve file
	groupBytes atomic.Int64 // see Bulk
	lazyTimer  clock.Timer
	confirmer  confirmer
	yieldAt    time.Time // the writer does not yield before this time

	references  chan *group // passes groups to the completer, in order
	inCompleter atomic.Int64
	// uncalled counts the groups in the completer goroutine that have yet to call OnDurable for
	// their streams without referenced files.
	uncalled        atomic.Int64
	called          chan struct{}         // signals that uncalled is 0
	referencesUntil atomic.Uint64         // bodies stored by reference below this LSN are synced
	waits           atomic.Pointer[error] // why nothing can be written, or nil
	stop            chan struct{}         // closed by Close and by fail
	done            sync.WaitGroup
}

// Submit appends an entry to the pending group and returns its LSN without waiting for the disk. It
// blocks only while the log is full. After an error, which means that the log failed or was closed,
// it is unknown whether the entry was written.
func (l *Log) Submit(e *Entry) (LSN, error) {
	var sum uint32
	n := int64(len(e.Body))
	if surelyReferred := l.mayRefer(e) && n >= l.o.ReferenceBytes; n >= largeBody && !surelyReferred {
		sum = e.bodyCRC()
	}
	lsn, room, err := l.enter(e, sum)
	if room != nil {
		copy(room, e.Body)
		l.copies.Done()
	}
	return lsn, err
}

func (e *Entry) bodyCRC() uint32 {
	if e.BodyCRC == 0 {
		return crc32c.Sum(e.Body)
	}
	if invariant.InTest() && e.BodyCRC != crc32c.Sum(e.Body) {
		invariant.Report("the CRC of an entry is wrong, and would break its whole group")
	}
	return e.BodyCRC
}

func (l *Log) mayRefer(e *Entry) bool {
	return e.Stream != nil && e.Reference != nil && l.o.ReferenceBytes >= 0
}

// enter is the part of Submit that needs the lock. For sum and room, see addLocked.
func (l *Log) enter(e *Entry, sum uint32) (lsn LSN, room []byte, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	inBacklog := l.joinsBacklogLocked(e)
	mayRefer := l.mayRefer(e)
	mustRefer := inBacklog || mayRefer && l.sparesReserve(e.Body)
	size := len(e.Head)
	if !mustRefer {
		size += len(e.Body)
	}
	g, err := l.fillingLocked(size)
	if err != nil {
		return 0, nil, err
	}
	e.ByReference = false
	if s := e.Stream; s != nil {
		m := g.joinLocked(s)
		s.bytes = addSize(s.bytes, len(e.Body))
		m.end = e.End
		mustRefer = mustRefer || l.sparesReserve(e.Body) // the disk may have filled up during the wait
		// Once the group syncs a file, further references to that file cost nothing.
		if mayRefer && (mustRefer || m.lastRef == e.Reference || l.mu.budget.grants(s, int64(len(e.Body)), &l.o)) {
			e.ByReference = true
			g.referLocked(m, e.Reference)
			s.referenced, g.lastReference = l.mu.next, l.mu.next
		}
	}
	if inBacklog {
		g.backlog += int64(len(e.Body))
		l.mu.backlog.referred += int64(len(e.Body))
	}
	room = l.addLocked(g, e, sum)
	lsn = l.mu.next
	l.mu.next++
	l.prepareLocked()
	g.bodies += len(e.Body)
	if e.Lazy && len(g.buf) < l.o.GroupBytesMax/4 && g.bodies < 2*l.o.GroupBytesMax {
		l.armLazyLocked()
		return lsn, room, nil
	}
	g.wanted = true
	if !e.AwaitCommit {
		l.urgeLocked(g)
	}
	return lsn, room, nil
}

// urgeLocked requests that the writer writes a group.
func (l *Log) urgeLocked(g *group) {
	if !g.urgent {
		g.urgent = true
		l.work.Signal()
	}
}

// Append submits a record and waits until it is durable.
func (l *Log) Append(ctx context.Context, record []byte) (LSN, error) {
	lsn, err := l.Submit(&Entry{Head: record})
	if err != nil {
		return 0, err
	}
	return lsn, l.WaitDurable(ctx, lsn)
}

// WaitDurable returns once the record with that LSN, and all before it, are durable.
func (l *Log) WaitDurable(ctx context.Context, lsn LSN) error { return l.wait(ctx, lsn, nil) }

// WaitAfter returns once the record with that LSN, and all entries of the stream before it, are
// durable. It does not wait for the referenced files of other streams.
func (l *Log) WaitAfter(ctx context.Context, s *Stream, lsn LSN) error { return l.wait(ctx, lsn, s) }

func (l *Log) wait(ctx context.Context, lsn LSN, s *Stream) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.mu.durable <= lsn && (s == nil || l.mu.written <= lsn || s.referenced >= l.mu.durable) {
		if l.mu.err != nil {
			return l.mu.err
		}
		if g := l.mu.filling; g != nil && lsn >= g.first {
			l.urgeLocked(g)
		}
		if l.mu.wake == nil {
			l.mu.wake = make(chan struct{})
		}
		wake := l.mu.wake
		l.mu.Unlock()
		select {
		case <-wake:
			l.mu.Lock()
		case <-ctx.Done():
			l.mu.Lock()
			return ctx.Err()
		}
	}
	return nil
}

func (l *Log) wakeLocked() {
	if l.mu.wake != nil {
		close(l.mu.wake)
		l.mu.wake = nil
	}
}

// Next returns the LSN of the next record.
func (l *Log) Next() LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.next
}

// Durable returns the LSN below which every record is durable.
func (l *Log) Durable() LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.durable
}

// Busy reports whether a group waits for the disk. Lazy entries count once their group is due.
func (l *Log) Busy() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g := l.mu.filling; g != nil {
		return g.urgent || l.mu.durable < g.first
	}
	return l.mu.durable < l.mu.next
}

// Waits returns ErrWaits, with the cause, while the log is temporarily unable to write. Call it
// before assigning an offset to a record.
func (l *Log) Waits() error {
	if why := l.waits.Load(); why != nil {
		return fmt.Errorf("%w: %w", ErrWaits, *why)
	}
	return nil
}

// Err returns why the log failed, ErrClosed after Close, or nil.
func (l *Log) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.err
}

// HistogramBuckets is the number of buckets of the sync histogram. Bucket i counts syncs from
// 2^(i-1) to 2^i µs, and the last bucket also counts all longer syncs.
const HistogramBuckets = 26

// Stats has the counters of a log since Open.
type Stats struct {
	Groups         int64 // groups written and synced, with one fdatasync each
	Records        int64
	Bytes          int64 // total size of the groups
	ReferenceSyncs int64 // fdatasyncs of files that records refer to
	FullWaits      int64 // calls that blocked because a group or the log was full
	Files          int64 // files started, whether new or reused
	SyncSeconds    float64
	SyncHistogram  [HistogramBuckets]int64
	SyncRunning    time.Duration // duration of the running sync; 0 if there is none
}

type counters struct {
	groups, records, bytes, referenceSyncs, fullWaits, files atomic.Int64
	syncNanos                                                atomic.Int64
	histogram                                                [HistogramBuckets]atomic.Int64
	mu                                                       struct {
		sync.Mutex
		running time.Time // when the running sync began; zero if none runs
		syncs   Syncs     // the durations of finished syncs
	}
}

func (c *counters) syncStarted(now time.Time) time.Time {
	c.mu.Lock()
	c.mu.running = now
	c.mu.Unlock()
	return now
}

func (c *counters) syncEnded(started, now time.Time, records, bytes int) {
	d := max(now.Sub(started), 0)
	c.groups.Add(1)
	c.records.Add(int64(records))
	c.bytes.Add(int64(bytes))
	c.syncNanos.Add(int64(d))
	c.histogram[min(bits.Len64(uint64(d/time.Microsecond)), HistogramBuckets-1)].Add(1)
	c.mu.Lock()
	c.mu.running = time.Time{}
	c.mu.syncs.Add(d)
	c.mu.Unlock()
}

// Stats returns the counters.
func (l *Log) Stats() Stats {
	c := &l.stats
	s := Stats{
		Groups: c.groups.Load(), Records: c.records.Load(), Bytes: c.bytes.Load(), ReferenceSyncs: c.referenceSyncs.Load(),
		FullWaits: c.fullWaits.Load(), Files: c.files.Load(), SyncSeconds: time.Duration(c.syncNanos.Load()).Seconds(),
	}
	for i := range s.SyncHistogram {
		s.SyncHistogram[i] = c.histogram[i].Load()
	}
	c.mu.Lock()
	if !c.mu.running.IsZero() {
		s.SyncRunning = l.o.Clock.Now().Sub(c.mu.running)
	}
	c.mu.Unlock()
	return s
}

// Syncs adds up the durations of syncs.
type Syncs struct {
	Count   int64
	Seconds float64 // sum of the durations
	// Squares is the sum of the squared durations. It measures how long records wait: a sync that
	// takes twice as long also delays twice as many records.
	Squares float64
}

// Add adds a sync.
func (s *Syncs) Add(d time.Duration) {
	seconds := max(d, 0).Seconds()
	s.Count++
	s.Seconds += seconds
	s.Squares += seconds * seconds
}

// Syncs returns the sums since Open. A running sync counts as if it ended now.
func (l *Log) Syncs() Syncs {
	c := &l.stats
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.syncs
	if !c.mu.running.IsZero() {
		s.Add(l.o.Clock.Now().Sub(c.mu.running))
	}
	return s
}
