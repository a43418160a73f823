package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// The severities of a HealthProblem, and the statuses of a HealthView.
const (
	HealthOK       = "ok"
	HealthWarning  = "warning"  // the cluster serves, but has less redundancy or headroom, or could not be checked
	HealthCritical = "critical" // clients get errors
)

// HealthView is the response to GET /v1/health.
type HealthView struct {
	Status string         `json:"status"` // ok without problems, else the highest severity: warning or critical
	Node   kafka.BrokerID `json:"node"`   // the node that responded
	Time   time.Time      `json:"time"`
	// OwnTopics is true if the client may not describe the cluster. The response then covers only
	// the topics that the client may describe, and has no nodes.
	OwnTopics bool            `json:"own_topics"`
	Problems  []HealthProblem `json:"problems"` // critical ones first
	Nodes     []NodeHealth    `json:"nodes"`    // the nodes that responded
	// Refused has the clients that were last refused or throttled, within ten minutes and the
	// newest first. Their own mistakes do not change the status.
	Refused []ClientRefusal `json:"refused,omitempty"`
	// RefusedMissing says why refusals, and the limits that cause them, may have gone unreported.
	RefusedMissing string `json:"refused_missing,omitempty"`
}

// HealthProblem is something that is wrong now.
type HealthProblem struct {
	Kind     string          `json:"kind"`           // see docs/reference/http.md
	Severity string          `json:"severity"`       // warning or critical
	Node     *kafka.BrokerID `json:"node,omitempty"` // the node that has the problem
	Summary  string          `json:"summary"`
	Since    time.Time       `json:"since"`
	AtLeast  bool            `json:"at_least"` // the problem may have begun before since
	Why      string          `json:"why"`      // the cause; empty if the client lacks the permission to see it
	Next     string          `json:"next"`     // what to do
	Command  string          `json:"command,omitempty"`
	// Partitions is the number of partitions that have the problem, and Examples are a few of them
	// as TOPIC/PARTITION.
	Partitions int      `json:"partitions,omitempty"`
	Examples   []string `json:"examples,omitempty"`
}

// NodeHealth is what a node reports about its resources.
type NodeHealth struct {
	ID          kafka.BrokerID `json:"id"`
	DiskBytes   int64          `json:"disk_bytes"` // size of the data directory's file system; 0 if unknown
	FreeBytes   int64          `json:"disk_free_bytes"`
	Connections int64          `json:"connections"` // the number of Kafka client connections
	// Console is the URL of the node's web console, as far as the node knows it: http.public.url,
	// or else the HTTP listener, with the advertised host if it listens on all interfaces.
	Console string `json:"console,omitempty"`
}

// DifferencesView is the response to GET /v1/differences.
type DifferencesView struct {
	Differences []Difference `json:"differences"`
	Missing     []string     `json:"missing"` // why nodes were not compared
}

// Difference is a setting that must be the same on all nodes, but differs.
type Difference struct {
	Key   string             `json:"key"`
	Nodes [][]kafka.BrokerID `json:"nodes"` // the nodes, grouped by the value that they have
}

// Explanation is the response to GET /v1/explain/TOPIC/PARTITION: the state of a partition, its
// causes, and what it waits for. All fields except Live come from the metadata, whose snapshots
// keep the history of each partition.
type Explanation struct {
	Topic   string         `json:"topic"`
	TopicID string         `json:"topic_id"`
	Node    kafka.BrokerID `json:"node"`            // the node that responded
	Offset  int64          `json:"metadata_offset"` // the responding node's metadata offset
	PartitionView
	MinInsync   int          `json:"min_insync_replicas"`
	LeaderSince *ChangeView  `json:"leader_since"` // the change that elected the leader in its current epoch
	ISRSince    *ChangeView  `json:"isr_since"`    // the change that resulted in the current in-sync set
	OutOfSync   []Absent     `json:"out_of_sync"`
	WaitsFor    []string     `json:"waits_for"` // sentences; empty if the partition is healthy
	Notes       []string     `json:"notes"`     // sentences about anything else that is unusual
	History     []ChangeView `json:"history"`   // oldest first
	Live        *LiveView    `json:"live"`      // null if the responding node has no replica
	// Deletions say why the oldest records are gone: the last 16 entries, oldest first.
	Deletions []DeletionView `json:"deletions,omitempty"`
	// Stale is true if the responding node has no contact with a controller.
	Stale bool `json:"stale,omitempty"`
}

// DeletionView is a range of offsets that were deleted for one cause, perhaps in several steps.
type DeletionView struct {
	From  kafka.Offset `json:"from"`
	End   kafka.Offset `json:"end"` // exclusive
	Bytes int64        `json:"bytes"`
	Cause string       `json:"cause"`
	Time  time.Time    `json:"time"` // of the last step
}

// ChangeView is one change of a partition.
type ChangeView struct {
	Offset      int64             `json:"metadata_offset"`
	Time        time.Time         `json:"time"`
	Cause       string            `json:"cause"`
	Leader      kafka.BrokerID    `json:"leader"`
	LeaderEpoch kafka.LeaderEpoch `json:"leader_epoch"`
	ISR         []kafka.BrokerID  `json:"isr"`
	// OrBefore means that the change may have happened earlier: the history before it was dropped.
	OrBefore bool `json:"or_before,omitempty"`
}

// Absent is a replica that is not in the in-sync set.
type Absent struct {
	Broker   kafka.BrokerID `json:"broker"`
	Eligible bool           `json:"eligible"` // an eligible leader replica (KIP-966)
	Why      string         `json:"why"`
}

// LiveView is the state of the local replica on the node that responded.
type LiveView struct {
	Role          string            `json:"role"` // leader or follower
	LeaderEpoch   kafka.LeaderEpoch `json:"leader_epoch"`
	LogStart      kafka.Offset      `json:"log_start"`
	LogEnd        kafka.Offset      `json:"log_end"`
	Durable       kafka.Offset      `json:"durable_end"`
	HighWatermark kafka.Offset      `json:"high_watermark"`
	Damaged       int               `json:"damaged_ranges"` // ranges of offsets that are corrupt and not served
	Lease         bool              `json:"lease"`
	Proposed      []kafka.BrokerID  `json:"proposed_isr,omitempty"`
	Followers     []FollowerView    `json:"followers,omitempty"` // only on the leader
	// Storage compares this node's files with the bucket; absent if the partition has no remote
	// storage.
	Storage *Description `json:"storage,omitempty"`
}

// Description says which part of a partition is in the bucket, and which is on the node.
type Description struct {
	Partition   int32        `json:"partition"`
	Start       kafka.Offset `json:"start_offset"`       // the first offset of the log, including the bucket
	LocalStart  kafka.Offset `json:"local_start_offset"` // the first offset in the node's files
	BucketEnd   kafka.Offset `json:"bucket_end_offset"`
	End         kafka.Offset `json:"end_offset"`
	LocalBytes  int64        `json:"local_bytes"`
	BucketBytes int64        `json:"bucket_bytes"`
	Objects     int32        `json:"bucket_objects"`
	// WaitingBytes are the bytes on the node that are not in the bucket. Waits says why they are
	// not uploaded yet, and is set only on the leader.
	WaitingBytes int64  `json:"waiting_bytes"`
	Waits        string `json:"waits,omitempty"`
	Failing      bool   `json:"failing"` // the last upload failed
}

// FollowerView is a follower's progress as known to the leader.
type FollowerView struct {
	Broker    kafka.BrokerID `json:"broker"`
	Connected bool           `json:"connected"`   // the follower replicates in the leader's epoch
	Since     time.Time      `json:"since"`       // the last change of Connected
	Durable   kafka.Offset   `json:"durable_end"` // the end of the records that the follower has acknowledged as durable; -1 if none
	Lag       int64          `json:"lag"`         // in records; -1 if the follower has not acknowledged any offset
	// Lagging is why the follower does not belong in the in-sync set; "" if it belongs there.
	Lagging string `json:"lagging"`
}
