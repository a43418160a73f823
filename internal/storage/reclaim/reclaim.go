package reclaim

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
)

// Partition is what the jobs see of a partition. Its values must be comparable.
type Partition interface {
	State() *State
	ID() kafka.TopicPartition
	Name() string
	// Config returns the topic's configuration. Equal configurations have the same address.
	Config() *config.Topic
	Role() Role
	LogStart() kafka.Offset
	LogEnd() kafka.Offset
	HighWatermark() kafka.Offset
	// Bytes returns the size of the log, without opening it.
	Bytes() (int64, error)
	// Written returns the bytes that this process has appended.
	Written() int64
	// Checkpointed returns the log's state in the last durable checkpoint, or nil.
	Checkpointed() *log.Checkpoint
	// Usable returns an error if the partition accepts nothing more.
	Usable() error
	// AssertConfigured returns an error while the topic's configuration is unknown.
	AssertConfigured() error

	// Open returns the log, and opens it if necessary. Most partitions of a node are idle, and open
	// logs need memory, so the jobs first try the next three methods.
	Open() (*log.Log, error)
	// IfOpen returns the log, or nil if it is not open.
	IfOpen() *log.Log
	// Closed calls inspect while the log cannot be opened, unless it is open or still awaits a
	// replay of the WAL. It reports whether the log is open.
	Closed(inspect func(dir string, synced *log.Checkpoint)) (open bool)
	// MayHaveBelow reports whether the files of a closed log may have records below an offset.
	MayHaveBelow(kafka.Offset) bool

	// Roll starts a new segment.
	Roll(*log.Log) error
	// MarkDirty makes the next checkpoint sync the log.
	MarkDirty()
	// EraseKeptKeys erases the keys of the tombstones in [from, to) from records kept aside.
	EraseKeptKeys(l *log.Log, from, to kafka.Offset, pace func(bytes int64) error) error

	Damaged() []log.Damage
	NoteDamage(log.Damage)
	Scrub() error
	// DropDeletedDamage ends the log's damage, if all of it lies below the log's start.
	DropDeletedDamage(*log.Log) error
}

// Host is what the jobs see of the store.
type Host interface {
	// Partitions returns a sorted list that the caller may change.
	Partitions() []Partition
	// InParallel works on as many partitions at a time as the disk syncs well.
	InParallel(list []Partition, do func(Partition))
	Checkpoint() error
	// RecordsRemoved says that the WAL may have copies of records that compaction has removed.
	RecordsRemoved()
	// Fail stops the node. FailIfSync does so for a failed sync. Failed tells whether either has.
	Fail(error)
	FailIfSync(error)
	Failed() error
}

// Role is what this node does for a partition. The leader of a mirror has both fields set.
type Role struct {
	Leads  bool
	Copies bool // the records, and the log start, come from another log
}

func (r Role) follows() bool { return r.Copies && !r.Leads }

// State is what the jobs remember about one partition. The zero value is ready for use.
type State struct {
	deleter atomic.Pointer[Deleter]
	tier    atomic.Pointer[tierRange] // the offsets in the bucket; nil if there are none

	retentionDue atomic.Bool                  // retention is wanted before the next regular check
	lowered      atomic.Bool                  // a limit of retention has fallen, and is not applied yet
	interim      atomic.Pointer[config.Topic] // if set, retention applies it until the next regular check
	retained     atomic.Pointer[retained]     // when retention next has work in a closed log; see mayExpire

	copyEnd     atomic.Int64                // where the log's copy in the bucket ends; see SetCopyEnd
	copyAwaited atomic.Pointer[copyAwaited] // nil unless compaction or retention waits for that copy

	deferred    atomic.Pointer[time.Time] // until when compaction is deferred; see DeferCompaction
	uncleanable atomic.Int64              // when to retry a failed compaction, in Unix nanoseconds; or 0

	unerased     atomic.Pointer[string] // what has kept the last EraseListed from finishing
	compactBelow atomic.Int64           // see CompactBelow
}

// Options are the surroundings of the jobs. Only Held, Patience and Uploading may be nil.
type Options struct {
	NodeID  int32
	FS      vfs.FS
	Dir     string // the data directory, for messages
	KeptDir string // the directory of the records that were kept aside, for messages
	Live    *config.Live
	Configs *config.TopicSet
	Clock   clock.Clock
	Logger  *slog.Logger
	// Held is called before retention by time, or compaction, deletes a partition's records below
	// end. It returns the first offset that must be kept, or end if all may go.
	Held func(id kafka.TopicPartition, end kafka.Offset) kafka.Offset
	// Patience says whether retention may wait for the backup and the table. It must not block.
	Patience func(kafka.TopicPartition) Patience
	// Uploading reports whether the leader's upload of a partition makes progress.
	Uploading func(kafka.TopicPartition) bool
	// Stop is closed to end the jobs. Background counts the goroutines that they start.
	Stop       chan struct{}
	Background *sync.WaitGroup
}

// Jobs are the four jobs of a node. Each does its background work in its method Run.
type Jobs struct {
	Retention *Retention
	Compactor *Compactor
	Eraser    *Eraser
	Relief    *Relief
}

// New returns the jobs for the partitions of a host, which are on a disk.
func New(host Host, disk *space.Disk, o Options) Jobs {
	n := &node{o: o, host: host, space: disk}
	retention := &Retention{node: n, wake: make(chan struct{}, 1)}
	compactor := &Compactor{node: n}
	eraser := &Eraser{node: n, compactor: compactor}
	relief := &Relief{node: n, retention: retention, compactor: compactor, eraser: eraser}
	return Jobs{retention, compactor, eraser, relief}
}

// node is what the jobs share.
type node struct {
	o     Options
	host  Host
	space *space.Disk
}

func (n *node) stopping() bool { return chans.Closed(n.o.Stop) }

func (n *node) pause(d time.Duration) {
	if d > 0 {
		pace.SleepOrWake(context.Background(), n.o.Clock, d, n.o.Stop)
	}
}

// roomToRewrite is log.CleanOptions.Room.
func (n *node) roomToRewrite(bytes int64) error { return n.space.Ask(space.Compaction, bytes) }

// lacksSpace reports whether a call has changed nothing that matters, for lack of space.
func lacksSpace(err error) bool { return vfs.NoSpace(err) && vfs.Temporary(err) }

// gone reports whether the partition is being deleted.
func gone(p Partition) bool { return errors.Is(p.Usable(), kafka.ErrUnknownTopicOrPartition) }
