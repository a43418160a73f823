package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// The severities of a HealthProblem, and the statuses of a HealthView.
const (
	HealthOK       = "ok"
	HealthWarning  = "warning"  // the cluster serves, but has lost a reserve or could not be checked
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
}

// HealthProblem is something that is wrong now.
type HealthProblem struct {
	Kind     string          `json:"kind"`           // see docs/reference/http.md
	Severity string          `json:"severity"`       // warning or critical
	Node     *kafka.BrokerID `json:"node,omitempty"` // the node that has the problem
	Summary  string          `json:"summary"`
	Since    time.Time       `json:"since"`
	AtLeast  bool            `json:"at_least"` // the problem may have begun before since
	Why      string          `json:"why"`      // empty if the client may not know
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
	Connections int64          `json:"connections"` // of Kafka clients
}

// DifferencesView is the response to GET /v1/differences.
type DifferencesView struct {
	Differences []Difference `json:"differences"`
	Missing     []string     `json:"missing"` // why nodes were not compared
}

// Difference is a key that must be equal on all nodes, and is not.
type Difference struct {
	Key   string             `json:"key"`
	Nodes [][]kafka.BrokerID `json:"nodes"` // a list for each value
}
