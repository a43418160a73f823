package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// TimelineView is the response to GET /v1/timeline.
type TimelineView struct {
	Node kafka.BrokerID `json:"node"` // the node that responded
	// Since is the time from which the node knows the events, except in entries of the kind gap.
	Since time.Time `json:"since"`
	// Started is when the node started. It knows changes of the controller only from then on.
	Started time.Time       `json:"started"`
	Entries []TimelineEntry `json:"entries"`        // newest first
	Next    string          `json:"next,omitempty"` // the parameter until of the next page
}

// TimelineEntry is an event, or several events of one kind and cause within seconds.
type TimelineEntry struct {
	Time     time.Time       `json:"time"`     // of the first event
	Last     time.Time       `json:"last"`     // the time of the last event
	Category string          `json:"category"` // nodes, partitions, topics, configuration or moves
	Kind     string          `json:"kind"`     // see docs/reference/http.md
	Severity string          `json:"severity"` // ok, warning or critical
	Node     *kafka.BrokerID `json:"node,omitempty"`
	Summary  string          `json:"summary"`
	Cause    string          `json:"cause"` // of the first event
	Count    int             `json:"count"` // of events
	// Examples are a few of the topics, or of the partitions as TOPIC/PARTITION.
	Examples []string `json:"examples,omitempty"`
}

// The categories of a TimelineEntry.
const (
	TimelineNodes         = "nodes"
	TimelinePartitions    = "partitions"
	TimelineTopics        = "topics"
	TimelineConfiguration = "configuration"
	TimelineMoves         = "moves"
)
