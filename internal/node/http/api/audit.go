package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// AuditView is the response to GET /v1/audit: the results of integrity checks of the responding
// node's replicas since the node started.
type AuditView struct {
	Node        kafka.BrokerID `json:"node"`
	Running     bool           `json:"running"`      // a pass is in progress
	PassStarted *time.Time     `json:"pass_started"` // start of the last pass; null if no pass has started
	PassEnded   *time.Time     `json:"pass_ended"`   // end of the last complete pass over all topics
	PassBytes   int64          `json:"pass_bytes"`   // bytes that the last pass has to read
	PassRead    int64          `json:"pass_bytes_read"`
	Request     string         `json:"completed_request"` // the last completed value of broker.audit; empty if there is none
	Replicas    []ReplicaView  `json:"replicas"`          // by topic and partition
	Offset      int64          `json:"metadata_offset"`
}

// ReplicaView is the state of one replica.
type ReplicaView struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Leader    bool   `json:"leader"`
	// Verified is when all checksums were last compared; null if never since the node started.
	Verified  *time.Time     `json:"verified"`
	Damaged   []DamageView   `json:"damaged"` // damaged ranges, which are not served
	Repairing bool           `json:"repairing"`
	Alone     bool           `json:"only_replica,omitempty"` // no other replica exists to repair from
	Repaired  *time.Time     `json:"repaired"`               // time of the last repair; null if there was none
	Repairs   int            `json:"repairs"`
	Compared  []ComparedView `json:"compared"` // comparisons with the other replicas; only on the leader
	SetAside  bool           `json:"set_aside"`
}

// DamageView is a range of damaged records.
type DamageView struct {
	First  kafka.Offset `json:"first_offset"`
	End    kafka.Offset `json:"end_offset"` // exclusive
	File   string       `json:"file"`
	Reason string       `json:"reason"`
}

// ComparedView is the last comparison of the leader's records with the records of another replica.
type ComparedView struct {
	Broker     kafka.BrokerID `json:"broker"`
	At         time.Time      `json:"at"`
	From       kafka.Offset   `json:"from_offset"`
	To         kafka.Offset   `json:"to_offset"`           // exclusive
	Compacted  bool           `json:"compacted,omitempty"` // the comparison omits records that a replica has compacted
	Difference string         `json:"difference,omitempty"`
	Unchecked  string         `json:"unchecked,omitempty"` // why the comparison is not complete
}

// AuditScope is the body of POST /v1/audit.
type AuditScope struct {
	Topic *string `json:"topic,omitempty"` // by default all topics
}
