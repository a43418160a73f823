package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// RegionView is the response to GET /v1/region: how this cluster follows another one.
type RegionView struct {
	// Follows is the followed cluster's directory in the bucket; empty if this cluster follows no
	// other.
	Follows string `json:"follows"`
	Cluster string `json:"cluster"` // the ID of the cluster that uses the directory now
	// Fenced is why this cluster does not use its directory in the bucket, if it follows no other
	// cluster.
	Fenced   string     `json:"fenced,omitempty"`
	Saved    *time.Time `json:"saved"` // when the other cluster last saved its metadata
	Promotes bool       `json:"promotes"`
	// Published is true if the followed cluster publishes its new records
	// (region.publish.interval.ms).
	Published bool `json:"published"`
	// Unread is true while the nodes have not read the bucket far enough to know Published.
	Unread bool `json:"unread,omitempty"`
	// LagSeconds is the age of the newest records that this cluster has completely; null if the
	// followed cluster does not publish records, or no records are known to be complete.
	LagSeconds *float64 `json:"lag_seconds"`
	LagBytes   int64    `json:"lag_bytes"` // published, but not yet in this cluster
	// LagRecords is the number of offsets that the followed cluster is known to have and this
	// cluster lacks.
	LagRecords int64                 `json:"lag_records"`
	Problems   []string              `json:"problems"`
	Partitions []RegionPartitionView `json:"partitions"`
}

// RegionPartitionView compares a partition with the same partition in the followed cluster.
type RegionPartitionView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	End       kafka.Offset `json:"end_offset"`
	KnownEnd  kafka.Offset `json:"known_end_offset"` // in the followed cluster, as last reported
	Reported  *time.Time   `json:"reported"`
	Missing   int64        `json:"missing_records"`
	Waits     string       `json:"waits,omitempty"` // why the partition makes no progress
	// Differs is true if this cluster has records that the followed cluster has lost; see chronik
	// region discard.
	Differs bool `json:"differs,omitempty"`
}
