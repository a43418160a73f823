package store

import (
	"log/slog"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// Options configure a Store.
type Options struct {
	FS     vfs.FS
	Dir    string
	NodeID int32
	// Config has sizes, limits and intervals; nil for the defaults.
	Config *config.Config
	// Live is Config with later changes by clients, for the keys of compaction; nil if there are
	// none.
	Live   *config.Live
	Clock  clock.Clock
	Logger *slog.Logger
	// Codecs may be shared with the validation of requests; nil for private codecs.
	Codecs *record.Codecs
	// Fatal is called once, with the error after which nothing can be made durable. The process
	// must stop.
	Fatal func(error)
	// Name returns a topic's name for messages; if Name is nil, the topic's ID is used.
	Name func(id [16]byte) string
	// Held is asked before retention by time or compaction deletes records of a partition below
	// end. It returns the offset from which they must stay, or end. It may block briefly, and may
	// be nil.
	Held func(id kafka.TopicPartition, end kafka.Offset) kafka.Offset
	// OpenFiles is the maximum number of open segments and indexes; 0: files.open.max.
	OpenFiles int
	// RecoverySyncs is the largest number of logs for which a recovery syncs the logs and writes a
	// checkpoint itself, which keeps the next recovery short; 0 means 256, a negative number none.
	RecoverySyncs int
	// ReplayBytes limits the memory for the WAL records that a recovery gathers, in bytes; 0 means
	// 64 MiB, or less under a memory limit.
	ReplayBytes int64
	// WriteBackBytes is the number of appended bytes that triggers a write to the disk ahead of the
	// sync; 0 means 64 KiB.
	WriteBackBytes int64
	// TailAfter is the number of frequent small appends from which a log gathers them in memory; 0
	// means 32, a negative number never.
	TailAfter int
}

// IdentityName is the first file that is created in a data directory.
const IdentityName = "node"

const (
	lockName       = "lock"
	checkpointName = "checkpoint"
	unloggedName   = "unlogged"
	walDir         = "wal"
	partitionsDir  = "partitions"
	damagedDir     = "damaged"

	// checkpointStepBytes is the WAL growth that triggers a checkpoint while few partitions are
	// dirty.
	checkpointStepBytes = 128 << 20
	// checkpointStepPerPartition raises that threshold if many partitions are dirty, because a
	// small sync costs as much as a larger one.
	checkpointStepPerPartition = 256 << 10
	// syncParallel is the number of logs that are synced at a time: file systems commit concurrent
	// syncs together.
	syncParallel = 16
	// recoveryParallel is the number of logs that a recovery opens and syncs at a time.
	recoveryParallel = 32
	// recoverySyncs is the default of Options.RecoverySyncs.
	recoverySyncs = 256
	// tailAfter is the default of Options.TailAfter.
	tailAfter = 32
	// replayBytes is the default of Options.ReplayBytes.
	replayBytes = 64 << 20
	// snapshotBytes is the number of appended bytes that triggers a producer snapshot at the next
	// checkpoint. It limits how much must be read to open a log.
	snapshotBytes = 32 << 20
	// closeSnapshotBytes is snapshotBytes for Close: the next start, perhaps of a node under load,
	// reads less than this many bytes of each log.
	closeSnapshotBytes = 1 << 20
	// spaceStepBytes is the number of bytes granted to appends between two checks of the free
	// space.
	spaceStepBytes = 16 << 20

	// spaceRetry is the pause after a background sync that found no space.
	spaceRetry = time.Second

	// retentionParts is the number of segments into which the retained log is divided. Retention
	// removes one segment at a time, so at most one segment exceeds the limits. Segments are not
	// rolled below rollBytesMin, nor more often than retention runs, which would gain nothing.
	retentionParts = 8
	rollBytesMin   = 1 << 20
	// retentionPause delays a retention check that was requested by a new segment, because more
	// requests may follow.
	retentionPause = time.Second

	// drainStep is the time after which Close checks again whether waiting for the WAL makes sense.
	drainStep = 50 * time.Millisecond

	defaultRetentionInterval = 5 * time.Minute
)

func (o *Options) setDefaults() {
	if o.Config == nil {
		o.Config = config.Default()
	}
	if o.Live == nil {
		o.Live = config.NewLive(o.Config)
	}
	if o.OpenFiles == 0 {
		o.OpenFiles = o.Config.OpenFilesMax
	}
	if o.RecoverySyncs == 0 {
		o.RecoverySyncs = recoverySyncs
	}
	if o.ReplayBytes == 0 {
		o.ReplayBytes = o.Config.Memory.Scale(replayBytes)
	}
	if o.WriteBackBytes == 0 {
		o.WriteBackBytes = writeBackUnit
	}
	if o.TailAfter == 0 {
		o.TailAfter = tailAfter
	}
	if o.Clock == nil {
		o.Clock = clock.System{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Codecs == nil {
		o.Codecs = &record.Codecs{}
	}
	if o.Fatal == nil {
		o.Fatal = func(error) {}
	}
}
