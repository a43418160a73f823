package replica

import (
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// Streams replicates records between brokers; package replication implements it. Its methods are
// called from any goroutine, including the completion path of the WAL: they never block and do not
// call this package, except where noted. Calls may arrive out of order, so the implementation
// queries the partition for its current state.
type Streams interface {
	// Follow starts following leader in an epoch, from FollowPosition on. It replaces p's previous
	// leader and epoch. Follow is called for each epoch, and again if p has to follow again in the
	// same epoch.
	Follow(p *Partition, leader kafka.BrokerID, epoch kafka.LeaderEpoch)
	// Stop ends following: p leads, has no leader, or was removed.
	Stop(p *Partition)
	// Lead reports that p accepts Follow requests in the epoch: parked requests are to be retried.
	Lead(p *Partition, epoch kafka.LeaderEpoch)
	// Appended reports that bytes were appended to a led partition with a session. It is called on
	// the appending goroutine without locks, so it may call this package and send before it
	// returns.
	Appended(p *Partition, bytes int)
	// Held is like Appended, for bytes that need not be sent before Release is called for the
	// partition.
	Held(p *Partition, bytes int)
	// Release may send held bytes, also of other partitions, before it returns, like Appended.
	Release(p *Partition)
	// Changed reports that a led partition with a session has something new for Session.Read
	// (records or a log start), or that its leadership ended.
	Changed(p *Partition)
	// Watermark reports that only the high watermark of a led partition with a session moved.
	Watermark(p *Partition)
	// Durable reports that the durable end of a followed partition moved; see AckPosition.
	Durable(p *Partition)
}

// FollowRequest is a follower's request to replicate a partition: the frame Follow.
type FollowRequest struct {
	Follower    kafka.BrokerID
	BrokerEpoch kafka.BrokerEpoch // of the follower's registration (KIP-903)
	LeaderEpoch kafka.LeaderEpoch // in which the follower follows
	LogEnd      kafka.Offset
	LastEpoch   kafka.LeaderEpoch // of its last record; NoLeaderEpoch if the log is empty
}

// FollowAction is a leader's answer to a Follow.
type FollowAction uint8

const (
	// FollowRefuse rejects the request because of FollowDecision.Err; the follower retries later.
	FollowRefuse FollowAction = iota
	// FollowPark defers the request, because the follower knows a newer epoch than this node. Retry
	// after Streams.Lead.
	FollowPark
	// FollowStream means that the follower's log is a prefix of the leader's. Send records from
	// FollowDecision.From on, using Session.
	FollowStream
	// FollowTruncate means that the logs diverge. The follower truncates to FollowDecision.Truncate
	// and follows again (KIP-101, KIP-279).
	FollowTruncate
	// FollowReset means that the leader's log does not continue the follower's. The follower resets
	// to FollowDecision.Reset and follows again.
	FollowReset
)

// FollowDecision is the answer to a Follow.
type FollowDecision struct {
	Action      FollowAction
	LeaderEpoch kafka.LeaderEpoch // the current one
	From        kafka.Offset      // FollowStream: the first offset to send
	Session     Session           // FollowStream
	Truncate    kafka.EpochOffset // FollowTruncate
	Reset       log.ResetState    // FollowReset
	Err         error             // FollowRefuse: a *kafka.Error
}

// Session is a leader's stream to one follower in one leader epoch. Once it has ended,
// acknowledgements are ignored.
type Session interface {
	// Read appends batches from an offset on to dst: at most maxBytes, but always the first batch.
	// Large new batches are not copied, but returned as a part of their file. Read does not wait;
	// at the log end there are no batches, but the offsets are current.
	//
	// It returns NOT_LEADER_OR_FOLLOWER once the session has ended. OFFSET_OUT_OF_RANGE means that
	// the log start has moved past from, and the follower has to follow again.
	Read(dst []byte, from kafka.Offset, maxBytes int) (FollowerRead, error)
	// Acked records the follower's durable end and log start. Acknowledgements are cumulative and
	// must arrive in the order in which they were sent. It never blocks. INVALID_REQUEST means that
	// the follower acknowledged more than the leader's log contains: close its connection.
	Acked(durable, logStart kafka.Offset) error
	// InSync reports whether the high watermark waits for the follower.
	InSync() bool
	// Close ends the session because its connection has ended. The follower stays in the in-sync
	// set until it lags or is fenced.
	Close()
}

// FollowerRead is the result of Session.Read.
type FollowerRead struct {
	Records       []byte              // the buffer, with whole batches appended
	File          log.Summed          // unless it is empty: the batches instead; the caller must release it
	Next          kafka.Offset        // after the last batch; without batches, the offset below which none remain
	Gaps          bool                // compaction removed records or deletions: the follower has to use AppendCompacted
	Epochs        []kafka.EpochOffset // with gaps: the leader epochs that start in the range
	Deletes       kafka.Offset        // deletions below this offset may be missing; see log.CompactedRange
	HighWatermark kafka.Offset
	LogStart      kafka.Offset // of the leader's files
	LogEnd        kafka.Offset
}

// FollowPosition is the end of a follower's log, as sent with a Follow.
type FollowPosition struct {
	LogEnd    kafka.Offset
	LastEpoch kafka.LeaderEpoch // of the last record; NoLeaderEpoch if the log is empty
}
