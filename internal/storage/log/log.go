package log

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// Log is the log of one partition.
//
// Readers hold no lock during I/O, so a position that a reader has looked up may be stale when it
// is used. Two counters detect this. The generation counts truncations and resets, after which an
// offset may hold another record. Swaps counts the removals of segments, after which a record may
// be elsewhere. A read notes both counters first, and starts again if one has changed.
type Log struct {
	o         Options
	files     *Files
	ownsFiles bool

	// abortedUsers counts those who rely on a transaction index that they have loaded, and hold
	// neither cleaning nor maintenance; see UnloadAborted.
	abortedUsers atomic.Int32

	codecs     *record.Codecs
	w          writer
	notRenamed map[string]bool // compacted files that are not renamed yet; only for read-only logs

	// maintenance is a one-slot semaphore, held during the I/O of operations that exclude each
	// other: syncs, snapshots, deleting segments and truncation. Appends do not take it.
	maintenance chan struct{}

	// cleaning is a one-slot semaphore, held by Clean for its whole duration. Close and Delete wait
	// for Clean to give up. The slot is taken before maintenance.
	cleaning chan struct{}

	// indexing is a one-slot semaphore, held while an index file is written.
	indexing chan struct{}

	// proving is a one-slot semaphore, held while a segment is scanned for its transaction index.
	proving clock.Slot

	mu struct {
		sync.Mutex
		config      Config
		segments    []*segment // sorted by offset; the last one is active; empty until the first append
		logStart    kafka.Offset
		end         kafka.Offset
		generation  uint64
		synced      Checkpoint // the synced state; syncedLocked fills in LogStart and Generation
		epochs      epochHistory
		epochsDirty bool
		epochsLost  bool // Open has rebuilt the history from the batches
		producers   producers
		accounted   int64 // the producers that Options.Producers knows of
		checks      map[kafka.ProducerID]*TransactionCheck
		snapshots   []kafka.Offset    // offsets of the producer snapshot files, ascending
		stale       []kafka.Offset    // snapshot files that FinishRecovery removes
		pending     []pendingSnapshot // producer snapshots that the next sync writes, ascending
		marks       []uploadMark      // ascending
		recent      recentBatches
		hints       readHints
		cleaner     cleanerState
		swaps       uint64 // counts the times that segments left the log; see Swaps
		damageFile  []byte // content of the file "damage"; nil if there is none

		list        listState
		unexplained []offsets     // gaps that are holes unless the topic is compacted; see explainGaps
		faults      []*Corruption // see derivedFault

		// The flags stand together, because each byte counts in thousands of idle logs.
		recovering   bool // true until FinishRecovery
		cutting      bool // StateAt announced a truncation that is not done yet: no segment may be replaced
		replacing    bool // a Replacement is open
		failed       bool
		closed       bool
		dirMade      bool
		unsyncedDir  bool // the partition's directory was created and its parent is not synced
		uncut        bool // this process has made the directory, and has not truncated or reset the log
		transactions bool // there is a sign that the log has had transactions
		staleRecent  bool // FinishRecovery removes the recent snapshot
		unsaved      bool // holes or rebuilt files wait for the next sync; see writeDerived
	}
}

// writer is the state of the current change. Changes are serialized by the caller.
type writer struct {
	batches   []record.Batch
	markers   []*marker
	crcs      []uint32
	staged    []staged
	epochs    []kafka.EpochOffset // epochs of the compacted range that are not in the history yet
	deletes   kafka.Offset        // the value of CompactedRange.Deletes in the current append
	compacted kafka.Offset        // likewise, of CompactedRange.Compacted
	indexBuf  []byte
	window    *referenceWindow // read-ahead buffer for replaying appends by reference
	fragments []fragment       // what replay could not write yet
}

// forget drops the references to the batches. They point into a request's buffer, which would
// otherwise stay in memory until the next append.
func (w *writer) forget() { clear(w.batches) }

// withDefaults sets the defaults.
func (o Options) withDefaults() Options {
	if o.Name == "" {
		o.Name = o.Partition.String()
	}
	o.Clock = cmp.Or[clock.Clock](o.Clock, clock.System{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Found == nil {
		o.Found = func(Damage) {}
	}
	o.Config = o.Config.withDefaults()
	return o
}

func (c Config) withDefaults() Config {
	if c.SegmentBytes <= 0 {
		c.SegmentBytes = 1 << 30
	}
	if c.SegmentMillis <= 0 {
		c.SegmentMillis = 7 * 24 * 3600 * 1000
	}
	if c.RollBytes <= 0 {
		c.RollBytes = math.MaxInt64
	}
	if c.RollMillis <= 0 {
		c.RollMillis = math.MaxInt64
	}
	if c.IndexIntervalBytes <= 0 {
		c.IndexIntervalBytes = 4096
	}
	return c
}

func newLog(o Options) *Log {
	o = o.withDefaults()
	l := &Log{o: o, files: o.Files, codecs: o.Codecs, maintenance: make(chan struct{}, 1), cleaning: make(chan struct{}, 1),
		indexing: make(chan struct{}, 1)}
	if l.files == nil {
		l.files, l.ownsFiles = NewFiles(o.FS, 64, nil), true
	}
	l.codecs = cmp.Or(l.codecs, new(record.Codecs))
	l.mu.config = o.Config
	return l
}

// Reconfigure replaces the configuration for later appends.
func (l *Log) Reconfigure(c Config) {
	l.mu.Lock()
	l.mu.config = c.withDefaults()
	l.mu.Unlock()
	l.explainGaps()
}

// LogStart returns the first offset served.
func (l *Log) LogStart() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.logStart
}

// LogEnd returns the offset of the next record.
func (l *Log) LogEnd() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.end
}

// Generation returns the number of truncations and resets.
func (l *Log) Generation() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.generation
}

// Size returns the log's size in bytes.
func (l *Log) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	var n int64
	for _, s := range l.mu.segments {
		n += s.size
	}
	return n
}

// Segments returns the number of segments.
func (l *Log) Segments() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.segments)
}

// Epoch returns the last leader epoch and its start; NoLeaderEpoch if there is none.
func (l *Log) Epoch() kafka.EpochOffset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.epochs.last()
}

// Epochs returns the history of leader epochs, ascending.
func (l *Log) Epochs() []kafka.EpochOffset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.mu.epochs)
}

// EndOffsetForEpoch returns the largest epoch that is not above the requested one, and its end
// (KIP-101, KIP-279); NoLeaderEpoch and NoOffset if the epoch is unknown.
func (l *Log) EndOffsetForEpoch(epoch kafka.LeaderEpoch) kafka.EpochOffset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.epochs.endOf(epoch, l.mu.logStart, l.mu.end)
}

// EpochForOffset returns the leader epoch of the record at offset; NoLeaderEpoch if it is unknown.
func (l *Log) EpochForOffset(offset kafka.Offset) kafka.LeaderEpoch {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.epochs.at(offset)
}

// OnHighWatermark updates the high watermark: transactions that ended below it do not limit the
// last stable offset.
func (l *Log) OnHighWatermark(hw kafka.Offset) {
	l.mu.Lock()
	l.mu.producers.replicatedTo(hw)
	l.mu.Unlock()
}

// FirstUnstable returns the first offset of a transaction that is open or ended above the high
// watermark; NoOffset if there is none. The last stable offset is the minimum of this offset and
// the high watermark (KIP-98).
func (l *Log) FirstUnstable() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := l.mu.producers.firstUnstable()
	if first != kafka.NoOffset {
		first = max(first, l.mu.logStart)
	}
	return first
}

// usableLocked returns why the log cannot be changed; nil if it can.
func (l *Log) usableLocked(recovery bool) error {
	switch {
	case l.mu.closed:
		return ErrClosed
	case l.mu.failed:
		return ErrFailed
	case l.mu.recovering && !recovery:
		return ErrRecovering
	}
	return nil
}

func (l *Log) usable(recovery bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.usableLocked(recovery)
}

// fail rejects all further changes, because the files differ from the log's state.
func (l *Log) fail(err error) error {
	l.mu.Lock()
	l.mu.failed = true
	l.mu.Unlock()
	l.o.Logger.Error("partition log failed", "partition", l.o.Name, "dir", l.o.Dir, "error", err)
	return err
}

// close marks the log as closed and waits for a running compaction to stop. It holds l.maintenance
// until the caller calls done.
func (l *Log) close() (segments []*segment, done func()) {
	l.mu.Lock()
	l.mu.closed = true
	l.accountLocked()
	l.mu.Unlock()
	l.cleaning <- struct{}{}
	l.maintenance <- struct{}{}
	return l.allSegments(), func() { <-l.maintenance; <-l.cleaning }
}

// Close closes the files without syncing them. For a clean shutdown, call Sync and Snapshot first.
func (l *Log) Close() error {
	segments, done := l.close()
	defer done()
	for _, s := range segments {
		s.data.forget()
		s.indexFile.forget()
	}
	if l.ownsFiles {
		return l.files.Close()
	}
	return nil
}

// Delete closes the log and removes its directory. Readers keep the files that they have open.
func (l *Log) Delete() error {
	segments, done := l.close()
	defer done()
	l.mu.Lock()
	l.mu.swaps++
	l.mu.Unlock()
	return l.deleteNames(segments, func() error { return l.o.FS.RemoveAll(l.o.Dir) })
}

// retryPause is the delay between attempts of retry.
const retryPause = 100 * time.Millisecond

// retry repeats do while it fails for lack of space or because too many files are open. It is for
// changes that must not be left incomplete, because the files and the log's state would differ. It
// returns ErrClosed if the log is closed meanwhile; opening the log again completes the change.
// During recovery it does not retry, because the recovery is repeated as a whole.
func (l *Log) retry(do func() error) error {
	for warned := false; ; warned = true {
		err := do()
		if !vfs.Temporary(err) || l.recovering() {
			return err
		}
		if !warned {
			l.o.Logger.Error("cannot change the partition's files; retrying until there is space and fewer files are open",
				"partition", l.o.Name, "dir", l.o.Dir, "error", err)
		}
		<-l.o.Clock.NewTimer(retryPause).C()
		l.mu.Lock()
		closed := l.mu.closed
		l.mu.Unlock()
		if closed {
			return ErrClosed
		}
	}
}

// Config is the part of a topic's configuration that concerns the files. It may change while the
// log is open ([Log.Reconfigure]).
type Config struct {
	SegmentBytes  int64 // segment.bytes: maximum size of a segment
	SegmentMillis int64 // segment.ms, measured by record timestamps
	// RollBytes and RollMillis further limit the size and the time span of a segment, so that
	// retention, which deletes whole segments, keeps little more than configured; 0 for no limit. A
	// larger batch gets a segment of its own.
	RollBytes          int64
	RollMillis         int64
	IndexIntervalBytes int64 // index.interval.bytes: size of the intervals with an index entry and a checksum
	// VerifyTransactions rejects client batches that begin a transaction without the coordinator's
	// consent (transaction.partition.verification.enable); see TransactionCheck.
	VerifyTransactions bool
	// TailAfter is the number of appends in quick succession after which further ones are
	// buffered in memory (tail.go); 0 for never.
	TailAfter int
	Gaps      Gaps
}

// Options configures a log.
type Options struct {
	FS        vfs.FS
	Dir       string // the partition's directory; created by the first append
	Partition kafka.TopicPartition
	Name      string // name of the partition in messages, such as "orders-3"; default Partition.String()
	Config    Config
	Clock     clock.Clock
	Logger    *slog.Logger
	Files     *Files         // open files, shared by the logs of a node; nil for a private set
	Codecs    *record.Codecs // shared by the logs of a node; nil for private codecs
	Producers *budget.Budget // counts the producers of all logs of a node; may be nil
	// Found is called, without a lock, for damage that a read has found. It may be nil.
	Found func(Damage)
	// LostBetween reports whether a restore of the cluster may have lost batches of a producer
	// between two leader epochs. nil means never.
	LostBetween func(id kafka.ProducerID, earlier, later kafka.LeaderEpoch) bool
	// SyncsSoon reports whether the segment will be synced right after an append of n bytes, which
	// therefore skips the tail in memory (tail.go). It must not block. nil means no.
	SyncsSoon func(n int) bool
	// ListsSegments reports whether the cluster's level allows the file "segments". nil means no.
	ListsSegments func() bool
	// KeepsHistory reports whether the cluster's level allows storing [Log.EverCompactedBelow]. nil
	// means no.
	KeepsHistory func() bool

	// Checkpoint is the last state that is known to be synced. The log opens exactly there. Later
	// bytes in the files are ignored until replay accepts them or FinishRecovery truncates them.
	// Leader epochs that begin at or after EndOffset are ignored, too; the owner of the checkpoint
	// must store them.
	//
	// If Checkpoint is nil, the end is found in the files, trusting every valid batch. That is for
	// tools, and for a partition that was never checkpointed and is not replayed.
	Checkpoint *Checkpoint
	// LastEpoch is a leader epoch that no batch below the checkpoint exceeds; nil if none is known.
	LastEpoch *kafka.LeaderEpoch
	// Unclean says that the last process did not shut down cleanly. Then the files after the
	// checkpoint are synced and dropped from the page cache before they are read.
	Unclean bool
	// Rewrites says that replay will write everything after the checkpoint again, so these bytes
	// are never read and need no sync first, even if Unclean is set.
	Rewrites bool
	// UsesRecentSnapshot says that Checkpoint is the owner's last one, and that it knows of all
	// later truncations. Otherwise FinishRecovery removes the recent snapshot.
	UsesRecentSnapshot bool
	// ReadOnly is for tools: Open changes nothing, and does not complete an interrupted swap of
	// compacted segments.
	ReadOnly bool
}

// Checkpoint is a state of a log in which every byte is synced. The zero value describes an empty
// log.
type Checkpoint struct {
	Segment    kafka.Offset // base offset of the active segment
	Position   int64        // the synced size of the active segment, in bytes
	EndOffset  kafka.Offset // the log's end offset, which corresponds to Position
	LogStart   kafka.Offset
	Generation uint64 // incremented by every truncation and reset
	// Listed is the offset below which the file "segments" lists the segments; 0 if it lists none.
	// It exposes a list that is missing, or an older copy.
	Listed kafka.Offset
}

// Placement describes where an append was written.
type Placement struct {
	Segment    *SegmentFile // the file to sync if the batches are logged by reference; nil for a duplicate
	Base       kafka.Offset // base offset of the segment
	Position   int64        // position in the segment
	Length     int64        // size of the append, in bytes
	CRC        uint32       // CRC-32C of the bytes
	Generation uint64
	Rolled     bool  // the segment is new, and its directory entry not synced
	InMemory   bool  // the bytes are not in the page cache yet, so a kill loses them
	Reserved   int64 // disk space that was taken for later appends, in bytes

	BaseOffset    kafka.Offset
	EndOffset     kafka.Offset // the offset after the last appended record
	LogAppendTime int64        // milliseconds, if the topic uses append time; else -1
	// Duplicate means that nothing was written, because an idempotent producer repeated one of its
	// last five batches. Offsets and LogAppendTime are those of the original batch.
	Duplicate bool
}

// AbortedTransaction describes a transaction whose records a read_committed consumer must skip.
type AbortedTransaction struct {
	ProducerID  kafka.ProducerID
	FirstOffset kafka.Offset
	LastOffset  kafka.Offset // offset of the abort marker
	// LastStable is the last stable offset just after the marker. A read that ends at or below it
	// can ignore all transactions that were aborted later.
	LastStable kafka.Offset
}

// Corruption reports damaged bytes in a file. It matches KAFKA_STORAGE_ERROR. Damaged bytes are
// never served.
type Corruption struct {
	File     string
	Position int64        // position of the damage in the file, in bytes
	Offset   kafka.Offset // approximate offset of the damage; -1 if unknown
	Reason   string

	unreadable bool // a read has failed, so the bytes may be intact
}

func (c *Corruption) Error() string {
	return fmt.Sprintf("corrupt %s at byte %d (offset %d): %s", c.File, c.Position, c.Offset, c.Reason)
}

func (c *Corruption) Unwrap() error { return kafka.ErrKafkaStorageError }

// corruptionOf returns the Corruption in an error; nil if there is none.
func corruptionOf(err error) *Corruption {
	c, _ := errors.AsType[*Corruption](err)
	return c
}

// Errors that callers distinguish.
var (
	// ErrNotAtEnd is returned for an append that does not begin exactly at the log's end, or has an
	// epoch below the last one.
	ErrNotAtEnd = errors.New("not at the end of the log")
	// ErrFailed is returned by every change after an append that could neither be completed nor
	// undone.
	ErrFailed = errors.New("the log has failed and is read-only until it is reopened")
	// ErrRecovering is returned by operations that must wait for FinishRecovery.
	ErrRecovering = errors.New("the log is being recovered")
	ErrClosed     = errors.New("the log is closed")
)
