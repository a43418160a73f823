package metadata

import (
	"time"

	"chronik/internal/base/kafka"
)

// FaultLevel is the lowest cluster level at which the metadata name a demoted broker's Fault.
const FaultLevel = 13

// StallMax is the time after which an unfinished disk operation counts as hanging.
const StallMax = 2 * time.Second

// Fault is the reason why a broker is demoted. The numbers are part of the format.
type Fault int32

// The faults.
const (
	NoFault       Fault = 0 // the broker is not demoted, or was demoted below FaultLevel
	FaultDiskFull Fault = 1
	FaultDiskHung Fault = 2 // a disk operation has not finished within StallMax
	FaultDiskSlow Fault = 3 // the disk's latency is many times that of the other brokers
	FaultNetwork  Fault = 4 // the broker cannot exchange records with other live brokers
	FaultNoLease  Fault = 5 // its heartbeats arrive, but it does not get or apply the answers
	FaultFlapping Fault = 6 // it was fenced several times in a row
)

// Unreachable is a broker with which the sender of a heartbeat has no working connection.
type Unreachable struct {
	Broker kafka.BrokerID
	Cause  string
}

// LeaseState says whether the sender of a heartbeat has a lease. The numbers are part of the
// format.
type LeaseState int32

// The states of a lease.
const (
	LeaseUnknown LeaseState = 0 // releases before 0.13.0 do not say
	LeaseHeld    LeaseState = 1
	LeaseMissing LeaseState = 2
)

// Heartbeat is sent by each broker to the controller, twice a second and when something changes.
type Heartbeat struct {
	Broker      kafka.BrokerID
	Epoch       kafka.BrokerEpoch
	Incarnation [16]byte
	// Applied is the offset of the broker's image.
	Applied Offset
	// Ready means that the broker serves requests. Its fence is cleared once the broker has applied
	// its own registration.
	Ready bool
	// ShuttingDown requests a controlled shutdown.
	ShuttingDown bool
	// Lease is the state of the broker's lease when it sent the heartbeat.
	Lease LeaseState
	// SyncAge is how long the oldest disk operation has been running; 0 if none is. Releases before
	// 0.13.0 time only the syncs of their write-ahead logs.
	SyncAge time.Duration
	// DiskLatency and DiskBytesPerSecond describe the last few seconds; see vfs.Progress.
	DiskLatency        time.Duration
	DiskBytesPerSecond int64
	// Unreachable are the brokers that the sender cannot reach, sorted.
	Unreachable []Unreachable
	// DiskFull means that the broker's disk is nearly full. Like a slow disk, it makes other
	// brokers lead.
	DiskFull bool
	// Damaged are the broker's replicas with missing or changed bytes.
	Damaged []kafka.TopicPartition
}

// HeartbeatAnswer is the controller's answer. A quorum has confirmed that no other controller was
// elected before the heartbeat arrived.
type HeartbeatAnswer struct {
	// Fenced means that the broker must not act as a leader.
	Fenced bool
	// Yield means that the broker must end its lease now, because it is about to be demoted.
	Yield bool
	// MayShutDown means that the broker leads no partition that another broker could lead, and that
	// all live brokers have applied this state.
	MayShutDown bool
	// Term is the controller's Raft term.
	Term uint64
	// Lease is how long the broker may lead the partitions that its image assigns to it, counted
	// from when the heartbeat was sent; 0 if the broker is fenced.
	Lease time.Duration
	// Offset is the metadata offset that the answer depends on. The lease is valid once the broker
	// has applied it.
	Offset Offset
}
