package share

import (
	"time"

	"chronik/internal/base/kafka"
)

// Limit names what keeps a share partition from taking further records from its log.
type Limit string

// The limits.
const (
	LocksLimit   Limit = "locks"   // share.partition.max.record.locks
	DelayedLimit Limit = "delayed" // MaxDelayedRuns
)

// MaxDelayedRuns limits the runs of delayed records of a share partition.
const MaxDelayedRuns = 10_000

// Status is what the leader knows of a share partition that is in use.
type Status struct {
	Key
	State State
	// Locked, Delayed and Archiving count offsets of State.Runs; the others wait for a member.
	// BehindKey counts the waiting records that follow an unfinished record with their key.
	Locked, Delayed, Archiving, BehindKey int64
	// Oldest is the first unfinished record that has no delay; nil if State.Runs has none.
	Oldest *Unfinished
	Full   Limit // empty unless a limit is reached
	// StoreError and DeadLetterError are set while these writes fail.
	StoreError, DeadLetterError string
}

// Unfinished describes one record.
type Unfinished struct {
	Offset     kafka.Offset
	Deliveries int16
	Cause      Cause  // set while it waits for its dead letter
	Member     string // holds the lock; empty without one
	// Acquired is the time of the delivery, and Deadline the end of the lock.
	Acquired, Deadline time.Time
}

// Stats are a node's numbers of sessions and of share partitions in use, and its counts of records
// since the start.
type Stats struct {
	Sessions, Partitions                                     int
	Acquired, Accepted, Released, Rejected, Renewed, Expired int64
}
