package api

import "chronik/internal/base/kafka"

// TopicView is one topic of GET /v1/topics.
type TopicView struct {
	Name     string            `json:"name"`
	ID       string            `json:"id"`
	Internal bool              `json:"internal"`
	Replicas int               `json:"replicas"` // number of replicas of partition 0
	Config   map[string]string `json:"config"`   // set on the topic itself
	// ForkOf is the name of the topic that this topic was forked from, or that topic's ID if it was
	// deleted.
	ForkOf string `json:"fork_of,omitempty"`
	// ConfigWithheld is why config is empty and fork_of is missing: the client lacks a right.
	ConfigWithheld string `json:"config_withheld,omitempty"`
	Health
}

// TopicsView is the response to GET /v1/topics: topics sorted by name.
type TopicsView struct {
	Offset int64       `json:"metadata_offset"`
	Topics []TopicView `json:"topics"`
	Next   string      `json:"next,omitempty"` // the next page is ?after=Next; absent on the last page
}

// TopicDetail is the response to GET /v1/topics/NAME.
type TopicDetail struct {
	TopicView
	MinInsync int             `json:"min_insync_replicas"`
	Detail    []PartitionView `json:"partition_details"`
}

// PartitionView is a partition as recorded in the metadata.
type PartitionView struct {
	Partition      int32                `json:"partition"`
	Leader         kafka.BrokerID       `json:"leader"` // -1 for none
	LeaderEpoch    kafka.LeaderEpoch    `json:"leader_epoch"`
	PartitionEpoch kafka.PartitionEpoch `json:"partition_epoch"`
	Replicas       []kafka.BrokerID     `json:"replicas"` // the preferred leader first
	ISR            []kafka.BrokerID     `json:"isr"`
	ELR            []kafka.BrokerID     `json:"elr"`
	Target         []kafka.BrokerID     `json:"target,omitempty"` // the replicas after the reassignment in progress
	Bucket         *BucketView          `json:"bucket,omitempty"` // absent if nothing was uploaded
	// Placed is true if an operator has chosen the replicas, so that the cluster does not move
	// them.
	Placed bool `json:"placed,omitempty"`
}

// BucketView is the part of a partition that is in the bucket.
type BucketView struct {
	Start   kafka.Offset `json:"start_offset"`
	End     kafka.Offset `json:"end_offset"`
	Objects int32        `json:"objects"`
	Bytes   int64        `json:"bytes"` // size of the record batches
}
