package api

import "chronik/internal/base/kafka"

// TopicPage is the response to GET /v1/topic-summaries: topics sorted by name.
type TopicPage struct {
	Topics []TopicSummary `json:"topics"`
	Total  int            `json:"total"`          // topics that match the filters, on all pages
	Next   string         `json:"next,omitempty"` // the parameter after for the next page; absent on the last page
	// Missing has a sentence for each node whose replicas are not included in the sizes.
	Missing []string `json:"missing"`
}

// TopicSummary is a topic with its sizes.
type TopicSummary struct {
	Name     string `json:"name"`
	ID       string `json:"id"`
	Internal bool   `json:"internal"`
	Replicas int    `json:"replicas"` // number of replicas of partition 0
	Health
	// ForkOf is the topic that this topic was forked from, or that topic's ID if it was deleted;
	// absent if the client may not describe that topic.
	ForkOf string `json:"fork_of,omitempty"`
	// Features has compacted, tiered, indexed, table and validated, as far as they apply; empty if
	// the client may not read the topic's configuration.
	Features    []string `json:"features"`
	DiskBytes   int64    `json:"disk_bytes"`   // of all replicas on the nodes that responded
	BucketBytes int64    `json:"bucket_bytes"` // of the record batches in the bucket
	// Offsets is the sum of the partitions' end offsets minus their start offsets. It exceeds the
	// number of records by markers and by records that compaction has removed.
	Offsets int64 `json:"offsets"`
	// Partial is set if the offsets of some partitions are unknown, and not included.
	Partial bool `json:"partial,omitempty"`
}

// The features of a TopicSummary.
const (
	FeatureCompacted = "compacted"
	FeatureTiered    = "tiered"
	FeatureIndexed   = "indexed"
	FeatureTable     = "table"
	FeatureValidated = "validated"
	FeatureLinked    = "linked" // a link keeps clients from writing the topic
)

// TopicPartitions is the response to GET /v1/topics/TOPIC/partitions.
type TopicPartitions struct {
	Topic      TopicSummary     `json:"topic"`
	MinInsync  int              `json:"min_insync_replicas"`
	Partitions []SizedPartition `json:"partitions"`
	Next       string           `json:"next,omitempty"` // the parameter after for the next page; absent on the last page
	// Missing has a sentence for each node whose replicas are not included in the sizes.
	Missing []string `json:"missing"`
}

// SizedPartition is a partition with what its replicas report.
type SizedPartition struct {
	PartitionView
	Start kafka.Offset `json:"start_offset"` // -1 if unknown
	End   kafka.Offset `json:"end_offset"`   // the high watermark; -1 if unknown
	// DiskBytes has the size of each replica, in the order of the field replicas; -1 if unknown.
	DiskBytes []int64 `json:"disk_bytes"`
}

// ReplicaSizes is the response to GET /v1/replica-sizes: the replicas of one node.
type ReplicaSizes struct {
	Node   kafka.BrokerID  `json:"node"`
	Topics []TopicReplicas `json:"topics"`
}

// TopicReplicas are the replicas of a topic on one node.
type TopicReplicas struct {
	Topic     string        `json:"topic"`
	DiskBytes int64         `json:"disk_bytes"`
	Leads     int           `json:"leads"`   // partitions that the node leads, and whose end it knows
	Offsets   int64         `json:"offsets"` // in these partitions
	Replicas  []ReplicaSize `json:"replicas"`
}

// ReplicaSize is one replica.
type ReplicaSize struct {
	Partition int32        `json:"partition"`
	DiskBytes int64        `json:"disk_bytes"`
	Start     kafka.Offset `json:"start_offset"` // -1 unless the node leads the partition
	End       kafka.Offset `json:"end_offset"`   // the high watermark; -1 unless the node leads the partition
}

// TopicConfig is the response to GET /v1/topics/TOPIC/config.
type TopicConfig struct {
	Keys []TopicKey `json:"keys"`
}

// TopicKey is one key of a topic's configuration.
type TopicKey struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	// Source is topic, broker (the responding node's configuration) or default.
	Source string `json:"source"`
	// Inherited is the value that the topic has if the key is not set on the topic.
	Inherited string `json:"inherited"`
	Valid     string `json:"valid,omitempty"` // the accepted values, for people
	Doc       string `json:"doc"`
	NoEffect  bool   `json:"no_effect,omitempty"` // the key exists only for Kafka's tools
}

// The sources of a TopicKey.
const (
	SourceTopic   = "topic"
	SourceBroker  = "broker"
	SourceDefault = "default"
)
