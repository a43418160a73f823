package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// LinkStatusView is the response to GET /v1/links/{link}.
type LinkStatusView struct {
	Link LinkView `json:"link"`
	// Idle says why the link fetches nothing although nothing fails, as while it is paused.
	Idle string  `json:"idle,omitempty"`
	Lag  LinkLag `json:"lag"` // of all topics
	// CopiedPerSecond and GrowthPerSecond are the bytes that the nodes have copied, and that the
	// source has got, on average in the last minute.
	CopiedPerSecond int64 `json:"copied_bytes_per_second"`
	GrowthPerSecond int64 `json:"source_bytes_per_second"`
	// SecondsLeft is the time until the slowest node has caught up; null if that is unknown, or if
	// the source grows faster.
	SecondsLeft *float64          `json:"seconds_left"`
	Problems    []string          `json:"problems"`
	Notes       []string          `json:"notes,omitempty"` // what the link leaves out by design
	Holds       []LinkHold        `json:"holds"`           // stops first
	Topics      []LinkedTopicView `json:"topics"`
}

// LinkLag sums up the partitions that are meant to follow the source.
type LinkLag struct {
	Partitions int `json:"partitions"`
	Stopped    int `json:"stopped"` // until an operator decides
	Waiting    int `json:"waiting"` // after a failure, and are tried again
	Unknown    int `json:"unknown"` // whose lag is not in records and bytes
	// Records counts offsets: markers and records that compaction has removed count, too.
	Records int64    `json:"records"`
	Bytes   int64    `json:"bytes"`   // an estimate
	Seconds *float64 `json:"seconds"` // the largest that is known
	// Skipped is the number of offsets that the source deleted before they were copied.
	Skipped int64 `json:"skipped_records"`
}

// LinkHold is a cause for which partitions make no progress.
type LinkHold struct {
	Stopped    string   `json:"stopped,omitempty"` // as in a partition; otherwise they wait
	Why        string   `json:"why"`               // for the first example
	Partitions int      `json:"partitions"`
	Examples   []string `json:"examples"` // TOPIC/PARTITION
}

// LinkedTopicView is a topic that a link has created.
type LinkedTopicView struct {
	Name           string                `json:"name"`
	State          string                `json:"state"` // following, draining, sealed, open, returning or returned
	Since          time.Time             `json:"since"`
	PartitionCount int                   `json:"partition_count"`
	Lag            LinkLag               `json:"lag"`
	Partitions     []LinkedPartitionView `json:"partitions,omitempty"`
}

// LinkedPartitionView compares a partition with the same partition of the source.
type LinkedPartitionView struct {
	Partition int32        `json:"partition"`
	End       kafka.Offset `json:"end_offset"`        // of the committed records; -1 if unknown
	SourceEnd kafka.Offset `json:"source_end_offset"` // as last fetched; -1 if unknown
	// LagRecords is null if the source's end is unknown.
	LagRecords *int64 `json:"lag_records"`
	LagBytes   int64  `json:"lag_bytes"` // an estimate
	// LagSeconds is the time since synced. In the first copy, it is the age of the newest record.
	LagSeconds *float64 `json:"lag_seconds"`
	// Synced is a time at which the source had no record that the copy lacks, or the start of the
	// first copy.
	Synced    *time.Time    `json:"synced"`
	Waits     string        `json:"waits,omitempty"`   // why the partition makes no progress
	Stopped   string        `json:"stopped,omitempty"` // lost, truncated, recreated, differs or compacted
	Skipped   int64         `json:"skipped_records,omitempty"`
	Converted int64         `json:"converted_records,omitempty"` // from message formats 0 and 1
	Cutover   *kafka.Offset `json:"cutover_offset,omitempty"`
}
