package store

import (
	"cmp"
	"log/slog"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/space"
)

// Options configure a Store.
type Options struct {
	FS     vfs.FS
	Dir    string
	NodeID int32
	// Unused is asked about the identity of a directory without partitions, under its lock. If it
	// returns true, the directory gets a new identity, with NodeID and without a cluster. It may be
	// nil.
	Unused func(Identity) bool
	// Recall returns the identity of a directory whose file "node" is damaged, if other files prove
	// it, and otherwise nil. It may be nil.
	Recall func() *Identity
	// WALFS is used for the WAL in Config.WALDir, so that its disk can be timed separately. It has
	// the same files as FS, which is the default.
	WALFS vfs.FS
	// Config has sizes, limits and intervals; nil for the defaults.
	Config *config.Config
	// Live is the current configuration, including dynamic changes such as those of the log.cleaner
	// keys; nil to use Config.
	Live   *config.Live
	Clock  clock.Clock
	Logger *slog.Logger
	// Codecs may be shared with the validation of requests; nil for private codecs.
	Codecs *record.Codecs
	// Fatal is called once, with the error after which nothing can be made durable. The process
	// must stop.
	Fatal func(error)
	// Name returns a topic's name for messages, and to recognize __transaction_state; if Name is
	// nil, the topic's ID is used.
	Name func(id [16]byte) string
	// Held is called before retention by time, or compaction, deletes a partition's records below
	// end. It returns the first offset that must be kept, or end if all may go. It may block
	// briefly, and may be nil.
	Held func(id kafka.TopicPartition, end kafka.Offset) kafka.Offset
	// Patience is reclaim.Options.Patience. It may be nil.
	Patience func(kafka.TopicPartition) reclaim.Patience
	// Uploading is reclaim.Options.Uploading. It may be nil.
	Uploading func(kafka.TopicPartition) bool
	// Erased reports whether a topic is known to be deleted, and cannot be restored. Its files in
	// damaged/ are then deleted. It may be nil.
	Erased func(kafka.TopicID) bool
	// ReadMoved returns the first committed batches from an offset on, of a partition that has no
	// replica here, and the offset after them. It may block for seconds, and may be nil.
	ReadMoved func(id kafka.TopicPartition, from kafka.Offset) (batches []byte, next kafka.Offset, err error)
	// LastCut returns the time up to which all transactions are completely uploaded to the bucket,
	// or need not be; see compat.Cuts. It may be nil.
	LastCut func() time.Time
	// LostBetween is log.Options.LostBetween.
	LostBetween func(id kafka.ProducerID, earlier, later kafka.LeaderEpoch) bool
	// Rank returns the rank of the records that a replica copies from others. It must not block.
	// nil stands for space.InSync.
	Rank func(kafka.TopicPartition) space.Rank
	// KeepsReserve makes Run set space aside for a full disk. Tools do without.
	KeepsReserve bool
	// ChecksLater says that the caller calls CheckFiles, which Open does otherwise.
	ChecksLater bool
	// OpenFiles is the maximum number of open segments and indexes; 0: files.open.max.
	OpenFiles int
	// RecoverySyncs is the largest number of logs that recovery syncs before Open returns. With
	// more, the syncs and the checkpoint are left to the background. 0 means 256; a negative
	// number, always the background.
	RecoverySyncs int
	// ReplayBytes limits the memory for the WAL records that a recovery gathers, in bytes; 0 means
	// 64 MiB, or less under a memory limit.
	ReplayBytes int64
	// WriteBackBytes is the number of appended bytes that triggers a write to the disk ahead of the
	// sync; 0 means 64 KiB.
	WriteBackBytes int64
	// TailAfter is the number of small appends in quick succession after which a log buffers
	// further ones in memory; 0 means 8, a negative number never.
	TailAfter int
	// SparesCache is wal.Options.SparesCache, and so also applies to the segments.
	SparesCache func() bool
	// LeaveWAL keeps Open from moving the WAL to Config.WALDir. It is for tools.
	LeaveWAL bool
}

// IdentityName is the name of the file with the node's identity, the first file that is created in
// a data directory.
const IdentityName = "node"

const (
	lockName       = "lock"
	checkpointName = "checkpoint"
	unloggedName   = "unlogged"
	bypassName     = "bypass"
	walResetName   = "wal.reset"
	walDir         = "wal"
	partitionsDir  = "partitions"
	damagedDir     = "damaged"

	// checkpointStepBytes is the WAL growth that triggers a checkpoint while few partitions are
	// dirty.
	checkpointStepBytes = 128 << 20
	// checkpointStepPerPartition is the WAL growth per dirty partition that triggers a checkpoint,
	// if that is more than checkpointStepBytes. Each dirty partition costs a sync, however little
	// it has to write.
	checkpointStepPerPartition = 256 << 10
	// syncParallel is the number of logs that are synced at a time, or one for each processor if
	// that is more: file systems commit concurrent syncs together.
	syncParallel = 16
	// recoveryParallel is the number of logs that a recovery opens and syncs at a time.
	recoveryParallel = 32
	// recoverySyncs is the default of Options.RecoverySyncs.
	recoverySyncs = 256
	// tailAfter is the default of Options.TailAfter.
	tailAfter = 8
	// replayBytes is the default of Options.ReplayBytes.
	replayBytes = 64 << 20
	// snapshotBytes is the number of appended bytes that triggers a producer snapshot at the next
	// checkpoint. It limits how much must be read to open a log.
	snapshotBytes = 32 << 20
	// closeSnapshotBytes replaces snapshotBytes during Close. It is lower, so that the next start
	// reads little of each log.
	closeSnapshotBytes = 1 << 20

	// spaceRetry is the pause after a background sync that found no space.
	spaceRetry = time.Second

	// retentionParts is the number of segments into which a partition's retention time or size is
	// divided. Retention deletes whole segments, so a log exceeds its limit by about one such part.
	// Segments are not made smaller than rollBytesMin, nor rolled more often than retention runs.
	retentionParts = 8
	rollBytesMin   = 1 << 20

	// drainStep is the interval at which Close, while it waits for the WAL, checks whether the WAL
	// can still make progress.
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
	o.WALFS = cmp.Or(o.WALFS, o.FS)
	o.OpenFiles = cmp.Or(o.OpenFiles, o.Config.OpenFilesMax)
	o.RecoverySyncs = cmp.Or(o.RecoverySyncs, recoverySyncs)
	o.ReplayBytes = cmp.Or(o.ReplayBytes, o.Config.Memory.Scale(replayBytes))
	o.WriteBackBytes = cmp.Or(o.WriteBackBytes, writeBackUnit)
	o.TailAfter = cmp.Or(o.TailAfter, tailAfter)
	o.Clock = cmp.Or[clock.Clock](o.Clock, clock.System{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Codecs = cmp.Or(o.Codecs, &record.Codecs{})
	if o.Fatal == nil {
		o.Fatal = func(error) {}
	}
}
