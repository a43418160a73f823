package replica

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Acks is the acknowledgement that a producer requests (the field acks of Produce).
type Acks int16

const (
	AcksNone   Acks = 0
	AcksLeader Acks = 1
	AcksAll    Acks = -1
)

// Origin identifies the source of an append.
type Origin = record.Origin

// AppendRequest is a request to append to a led partition.
type AppendRequest struct {
	// Batches are whole record batches (v2), one after the other. Append patches them in place
	// (base offset, leader epoch, append time) and does not keep them.
	Batches []byte
	Acks    Acks
	Origin  Origin // batches FromClient are fully checked, others are trusted
	Version int16  // of the Produce request
	Client  string // client ID, for messages
	// LeaderEpoch is the only epoch in which the append may happen, or NoLeaderEpoch for any. A
	// coordinator passes the one in which it loaded its state.
	LeaderEpoch kafka.LeaderEpoch
	// Hold, if not nil, delays the sync and the replication until its Release.
	Hold *Hold
	// Inspector, if not nil, can refuse the records of a batch FromClient.
	Inspector record.Inspector
	// ValidateOnly returns what would refuse the batches, and appends nothing.
	ValidateOnly bool
}

// Appended is the result of an append.
type Appended struct {
	BaseOffset  kafka.Offset
	EndOffset   kafka.Offset      // exclusive
	LeaderEpoch kafka.LeaderEpoch // in which the records were appended
	AppendTime  int64             // milliseconds since 1970; -1 unless the topic uses LogAppendTime
	LogStart    kafka.Offset
	Duplicate   bool // an idempotent producer repeated a batch: the offsets are those of the original
}

// Isolation limits what a fetch returns.
type Isolation int8

const (
	// ReadUncommitted reads up to the high watermark.
	ReadUncommitted Isolation = 0
	// ReadCommitted reads up to the last stable offset and returns the aborted transactions
	// (KIP-98).
	ReadCommitted Isolation = 1
	// ReadToEnd reads up to the log end, also uncommitted records. It is for the coordinators of
	// this node.
	ReadToEnd Isolation = 2
)

// FetchRequest is a request for records of one partition.
type FetchRequest struct {
	From             kafka.Offset
	MaxBytes         int
	MinOneBatch      bool // return the first batch even if it is larger than MaxBytes
	Isolation        Isolation
	LeaderEpoch      kafka.LeaderEpoch // the client's current leader epoch (KIP-320), or NoLeaderEpoch
	LastFetchedEpoch kafka.LeaderEpoch // the epoch of the record before From (KIP-595), or NoLeaderEpoch
	AnyReplica       bool              // a follower may answer, up to its high watermark (KIP-392)
	Wake             chan<- struct{}   // see RemoteRead
}

// Snapshot holds a partition's offsets at one moment.
type Snapshot struct {
	LogStart      kafka.Offset // see Partition.LogStart
	LocalStart    kafka.Offset // see Partition.LocalStart
	LastStable    kafka.Offset
	HighWatermark kafka.Offset
	LogEnd        kafka.Offset
	LeaderEpoch   kafka.LeaderEpoch
}
