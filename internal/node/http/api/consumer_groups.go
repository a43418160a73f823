package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// GroupPage is the response to GET /v1/consumer-groups: groups of all coordinators.
type GroupPage struct {
	Groups []GroupSummary `json:"groups"`
	Total  int            `json:"total"`          // groups that match the filters, on all pages
	Next   string         `json:"next,omitempty"` // the parameter after for the next page; absent on the last page
	// Topics has an entry for each topic of the parameter topic that a matching group reads.
	Topics []TopicLag `json:"topics"`
	// Missing has a sentence for each part of the cluster whose groups are not included.
	Missing []string `json:"missing"`
}

// GroupSummary is one group of a GroupPage. With the parameter topic, its lag counts only those
// topics.
type GroupSummary struct {
	GroupRow
	Coordinator kafka.BrokerID `json:"coordinator"`
	// LagSeconds is the age of the oldest record that the group has not committed: 0 without lag,
	// null if unknown.
	LagSeconds *float64 `json:"lag_seconds"`
	// LagPartial is set if the end of a partition is unknown, so that the lag may be larger.
	LagPartial bool         `json:"lag_partial,omitempty"`
	Topics     []string     `json:"topics"`          // with committed offsets, sorted; without any, the lag is unknown
	Queue      *QueueCounts `json:"queue,omitempty"` // only of a share group
}

// TopicLag sums up the groups that have committed offsets of a topic, or read it.
type TopicLag struct {
	Topic  string `json:"topic"`
	Groups int    `json:"groups"`
	Lag    int64  `json:"lag"`   // the largest lag of a group in this topic, in records
	Group  string `json:"group"` // the group with that lag
	// Uncommitted is by how much the largest lag may exceed Lag; see [GroupRow].
	Uncommitted int64 `json:"uncommitted_records,omitempty"`
}

// LagHistory is the response to GET /v1/lag/GROUP. The coordinator begins to sample a group's lag
// at the first request, and keeps the samples of the last hour in memory.
type LagHistory struct {
	Group    string         `json:"group"`
	Node     kafka.BrokerID `json:"node"`             // the coordinator
	Since    time.Time      `json:"since"`            // when the coordinator began to sample the group
	Interval float64        `json:"interval_seconds"` // between samples
	Samples  []LagSample    `json:"samples"`          // oldest first; none for times with unknown lag
}

// LagSample is the lag of a group at one time.
type LagSample struct {
	Time    time.Time `json:"time"`
	Lag     int64     `json:"lag"`         // in records
	Seconds *float64  `json:"lag_seconds"` // null if unknown
}

// OffsetsChange is the body of PATCH /v1/offsets/{group}. It has either the field to or the field
// offsets.
type OffsetsChange struct {
	// To is the new position in each partition: start, end, an offset, -N for the last N offsets,
	// or @TIME (2h or 7d ago, RFC 3339, or milliseconds since 1970). A position outside of a log
	// becomes its start or its end, but one far beyond all of them is refused.
	To string `json:"to,omitempty"`
	// Topics are the partitions that the field to applies to, as TOPIC or TOPIC/PARTITION. By
	// default, all partitions with a committed offset.
	Topics []string `json:"topics,omitempty"`
	// Offsets are exact offsets, by topic and partition, such as those of a dry run. An offset
	// outside of its log is refused.
	Offsets map[string]map[string]kafka.Offset `json:"offsets,omitempty"`
	// Basis is the field basis of a dry run. The change is refused if the committed offsets of its
	// partitions have changed since.
	Basis string `json:"basis,omitempty"`
	// Share makes a group that does not exist a share group. A group of another type is refused.
	Share bool `json:"share,omitempty"`
}

// ResetView is what a change of committed offsets does.
type ResetView struct {
	Basis      string           `json:"basis"`      // identifies the committed offsets before the change
	Skipped    int64            `json:"skipped"`    // the sum over the partitions
	ReadAgain  int64            `json:"read_again"` // the sum over the partitions
	Partitions []PartitionReset `json:"partitions"`
}

// PartitionReset is the change of one committed offset. Markers and aborted records are left out of
// its counts as they are left out of lag.
type PartitionReset struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"` // -1 if nothing was committed
	To        kafka.Offset `json:"to"`
	Start     kafka.Offset `json:"start"` // of the log
	End       kafka.Offset `json:"end"`
	// Skipped are the records that the group has not read and will not read. Without a committed
	// offset, these are all records before the new offset.
	Skipped   int64 `json:"skipped"`
	ReadAgain int64 `json:"read_again"` // records before the old offset that the group will read
	// Time is the timestamp of the next record that the group will read; null if there is none, or
	// if the timestamp is unknown.
	Time *time.Time `json:"time"`
}

// DeletedGroup is a group that was deleted.
type DeletedGroup struct {
	Group   string   `json:"group"`
	Offsets int      `json:"offsets"` // the number of its committed offsets
	Topics  []string `json:"topics"`  // of these offsets
	// Unfinished counts the records that a share group has not finished, for which retention then
	// no longer waits; -1 if unknown.
	Unfinished int64 `json:"unfinished,omitempty"`
}
