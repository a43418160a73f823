package log

import (
	"errors"
	"fmt"
	"log/slog"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// Config is the part of a topic's configuration that concerns the files. It may change while the
// log is open ([Log.Reconfigure]).
type Config struct {
	SegmentBytes  int64 // segment.bytes: maximum size of a segment
	SegmentMillis int64 // segment.ms, in record time
	// RollBytes and RollMillis further limit the size and the time span of a segment, so that
	// retention, which deletes whole segments, keeps little more than configured; 0 for no limit. A
	// larger batch gets a segment of its own.
	RollBytes          int64
	RollMillis         int64
	IndexIntervalBytes int64 // index.interval.bytes: size of the intervals with an index entry and a checksum
	// VerifyTransactions rejects client batches that begin a transaction without the coordinator's
	// consent (transaction.partition.verification.enable); see TransactionCheck.
	VerifyTransactions bool
	// TailAfter is the number of small appends in quick succession after which further ones are
	// buffered in memory (tail.go); 0 for never.
	TailAfter int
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
	// Found is called, without a lock, for damage that a read has found. It may be nil.
	Found func(Damage)

	// Checkpoint is the last state that is known to be synced. The log opens exactly there. Later
	// bytes in the files are ignored until replay accepts them or FinishRecovery truncates them.
	// Leader epochs that begin at or after EndOffset are ignored, too; the owner of the checkpoint
	// must store them.
	//
	// If Checkpoint is nil, the end is found in the files, trusting every valid batch. That is for
	// tools, and for a partition that was never checkpointed and is not replayed.
	Checkpoint *Checkpoint
	// Unclean says that the last process did not shut down cleanly. Then the files after the
	// checkpoint are synced and dropped from the page cache before they are read.
	Unclean bool
	// Rewrites says that replay will write everything after the checkpoint again, so these bytes
	// are never read and need no sync first, even if Unclean is set.
	Rewrites bool
	// ReadOnly is for tools: Open changes nothing, and does not complete an interrupted swap of
	// compacted segments.
	ReadOnly bool
}

// Checkpoint is a state of a log in which every byte is synced. The zero value describes an empty
// log.
type Checkpoint struct {
	Segment    kafka.Offset // base offset of the active segment
	Position   int64        // its synced size, in bytes
	EndOffset  kafka.Offset // offset at Position: the log's end
	LogStart   kafka.Offset
	Generation uint64 // incremented by every truncation and reset
}

// Placement describes where an append was written.
type Placement struct {
	Segment    *SegmentFile // the file to sync if the batches are logged by reference; nil for a duplicate
	Base       kafka.Offset // base offset of the segment
	Position   int64        // position in the segment
	Length     int64        // bytes
	CRC        uint32       // CRC-32C of the bytes
	Generation uint64
	Rolled     bool  // the segment is new, and its directory entry not synced
	InMemory   bool  // the bytes are not in the page cache yet, so a kill loses them
	Reserved   int64 // disk space that was taken for later appends, in bytes

	BaseOffset    kafka.Offset
	EndOffset     kafka.Offset // exclusive
	MaxTimestamp  int64        // milliseconds
	LogAppendTime int64        // milliseconds, if the topic uses append time; else -1
	// Duplicate means that nothing was written, because an idempotent producer repeated one of its
	// last five batches. Offsets and LogAppendTime are those of the original batch.
	Duplicate bool
}

// AbortedTransaction describes a transaction whose records a read_committed consumer must skip.
type AbortedTransaction struct {
	ProducerID  kafka.ProducerID
	FirstOffset kafka.Offset
	LastOffset  kafka.Offset // of the abort marker
	// LastStable is the last stable offset just after the marker. A read that ends at or below it
	// can ignore all transactions that were aborted later.
	LastStable kafka.Offset
}

// Corruption reports damaged bytes in a file. It matches KAFKA_STORAGE_ERROR. Damaged bytes are
// never served.
type Corruption struct {
	File     string
	Position int64        // in the file, bytes
	Offset   kafka.Offset // approximate; -1 if unknown
	Reason   string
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
