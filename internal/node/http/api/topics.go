package api

import (
	"cmp"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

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
	// ConfigWithheld names the missing permission if config and fork_of are left out.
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

// TopicPage is the response to GET /v1/topic-summaries.
type TopicPage struct {
	Topics []TopicSummary `json:"topics"`
	Total  int            `json:"total"`          // topics that match the filters, on all pages
	Next   string         `json:"next,omitempty"` // pass as ?after= for the next page; absent on the last page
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
	// Features lists which of compacted, tiered, indexed, table and validated apply to the topic;
	// empty if the client may not read the topic's configuration.
	Features    []string `json:"features"`
	DiskBytes   int64    `json:"disk_bytes"`   // the size of all replicas on the nodes that responded
	BucketBytes int64    `json:"bucket_bytes"` // the size of the record batches in the bucket
	// Offsets is the sum of the partitions' end offsets minus their start offsets. It can exceed
	// the number of records, because it includes transaction markers and records that compaction
	// has removed.
	Offsets int64 `json:"offsets"`
	// Partial is set if the offsets of some partitions are unknown, and not included.
	Partial bool `json:"partial,omitempty"`
	// Traffic is the sum of the nodes that responded; absent without traffic.
	Traffic TopicTraffic `json:"traffic,omitzero"`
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
	Next       string           `json:"next,omitempty"` // pass as ?after= for the next page; absent on the last page
	// Missing has a sentence for each node whose replicas are not included in the sizes.
	Missing []string `json:"missing"`
}

// SizedPartition is a partition with the sizes and offsets that its replicas report.
type SizedPartition struct {
	PartitionView
	Start kafka.Offset `json:"start_offset"` // -1 if unknown
	End   kafka.Offset `json:"end_offset"`   // the high watermark; -1 if unknown
	// DiskBytes has the size of each replica, in the order of the field replicas; -1 if unknown.
	DiskBytes []int64      `json:"disk_bytes"`
	Dedup     *DedupWindow `json:"dedup,omitempty"` // absent without chronik.dedup.header, or if unknown
}

// DedupWindow is a partition's deduplication on its leader.
type DedupWindow struct {
	Dropped int64 `json:"dropped"` // the records that the leader has dropped as duplicates since its start
	// Offsets is the size of the window: chronik.dedup.records, or less while it is too short.
	Offsets int64 `json:"window_offsets"`
	// CoversSeconds is the time in which the partition gets that many records, at the rate of the
	// last one or two minutes; 0 if it has got none.
	CoversSeconds float64 `json:"window_seconds"`
	// Short says why a batch of the last 10 minutes has met a window that was too short.
	Short string `json:"short,omitempty"`
	// NoIDs means that no record in the window has the header, as when its name is misspelled.
	NoIDs bool `json:"no_ids,omitempty"`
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
	Offsets   int64         `json:"offsets"` // the number of offsets in the partitions that the node leads
	Replicas  []ReplicaSize `json:"replicas"`
	Traffic   TopicTraffic  `json:"traffic,omitzero"` // of this node's clients; absent without traffic
}

// ReplicaSize is one replica.
type ReplicaSize struct {
	Partition int32        `json:"partition"`
	DiskBytes int64        `json:"disk_bytes"`
	Start     kafka.Offset `json:"start_offset"`    // -1 unless the node leads the partition
	End       kafka.Offset `json:"end_offset"`      // the high watermark; -1 unless the node leads the partition
	Dedup     *DedupWindow `json:"dedup,omitempty"` // absent unless the node leads the partition, and drops duplicates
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

// Loss estimates how many of the existing records a configuration change deletes.
type Loss struct {
	Reasons []string `json:"reasons,omitempty"` // a sentence for each changed key that deletes records
	Records int64    `json:"records"`           // the number of records that are deleted, estimated from offsets
	Of      int64    `json:"of_records"`        // the number of all records in the topics
	Bytes   int64    `json:"bytes"`             // the size per replica; -1 if unknown, as without DESCRIBE on the cluster
	// FreedBytes is the space that each replica's disk gets back, and FreedWhen says when. Both are
	// absent if the size is unknown, and for compaction and tiered records.
	FreedBytes int64  `json:"freed_bytes,omitempty"`
	FreedWhen  string `json:"freed_when,omitempty"`
	// StuckBytes is further space that stays in use, because a replica's disk has no room to
	// rewrite a partly deleted segment.
	StuckBytes int64 `json:"stuck_bytes,omitempty"`
	// Held counts additional records that the change deletes later, once share groups have finished
	// them.
	Held int64 `json:"held,omitempty"`
	// Unfinished counts the deleted records that a share group may not have finished.
	Unfinished int64 `json:"unfinished,omitempty"`
	// Notes has a sentence for each table or link that the deletion does not wait for, and for a
	// clock that delays it.
	Notes []string `json:"notes,omitempty"`
	// Later is set if records go only with whole segments, from the next check of retention on.
	Later bool `json:"later,omitempty"`
	// AtMost is set if the numbers are only upper limits, as for compaction.
	AtMost bool `json:"at_most,omitempty"`
	// Unknown says why partitions are missing from the numbers.
	Unknown string `json:"unknown,omitempty"`
	Backup  bool   `json:"backup,omitempty"` // the change deletes backups in the bucket
	// GroupOffsets is set if the change deletes the committed offsets of idle groups.
	GroupOffsets bool `json:"group_offsets,omitempty"`
}

// Add returns the sum of the numbers of two losses.
func (l Loss) Add(more Loss) Loss {
	bytes := l.Bytes + more.Bytes
	if min(l.Bytes, more.Bytes) < 0 {
		bytes = -1
	}
	now := (l.Records > 0 && !l.Later) || (more.Records > 0 && !more.Later)
	return Loss{
		Records: l.Records + more.Records, Of: l.Of + more.Of, Bytes: bytes, Held: l.Held + more.Held,
		AtMost: l.AtMost || more.AtMost, Unknown: cmp.Or(l.Unknown, more.Unknown),
		FreedBytes: l.FreedBytes + more.FreedBytes, FreedWhen: cmp.Or(l.FreedWhen, more.FreedWhen), StuckBytes: l.StuckBytes + more.StuckBytes,
		Unfinished: l.Unfinished + more.Unfinished, Notes: lists.Set(l.Notes, more.Notes),
		Later: (l.Later || more.Later) && !now,
	}
}

// Deletes reports whether the change may delete something now. l may be nil.
func (l *Loss) Deletes() bool {
	return l != nil && (l.Records > 0 || l.Unknown != "" || l.Backup || l.GroupOffsets)
}

// Amount says how much the change deletes, as in "deletes about 5 of 8 records now (340 B)".
func (l *Loss) Amount(size func(bytes int64) string) string {
	text := l.amountNow(size)
	if l.Held > 0 {
		text += fmt.Sprintf("; up to %d follow when share groups have finished them", l.Held)
	}
	if l.FreedBytes > 0 {
		text += fmt.Sprintf("; each replica frees about %s %s", size(l.FreedBytes), l.FreedWhen)
	}
	if l.StuckBytes > 0 {
		text += fmt.Sprintf("; %s stay on the disk until it has room to rewrite a segment: delete more records, or another topic", size(l.StuckBytes))
	}
	if l.Unfinished > 0 {
		text += fmt.Sprintf("; it does not wait for share groups, which have not finished up to %d of them",
			l.Unfinished)
	}
	for _, note := range l.Notes {
		text += "; " + note
	}
	return text
}

func (l *Loss) amountNow(size func(bytes int64) string) string {
	about := "about"
	switch {
	case l.Unknown != "" && l.Records == 0:
		return "deletes an unknown number of records (" + l.Unknown + ")"
	case l.Records == 0 && l.Backup:
		return "deletes from the bucket, but not from the nodes"
	case l.Records == 0:
		return "deletes no records now"
	case l.AtMost:
		about = "up to"
	}
	when := "now"
	if l.Later {
		when = "as their segments expire"
	}
	text := fmt.Sprintf("deletes %s %d of %d records %s", about, l.Records, l.Of, when)
	if l.Bytes >= 0 {
		text += " (" + size(l.Bytes) + ")"
	}
	if l.Unknown != "" {
		text += ", and an unknown number of others (" + l.Unknown + ")"
	}
	return text
}

// DeletedTopicView is a deleted topic that can be restored.
type DeletedTopicView struct {
	Topic           string    `json:"topic"`
	ID              string    `json:"id"`
	Deleted         time.Time `json:"deleted"`
	RestorableUntil time.Time `json:"kept_until"`
	// CutOff is true if these are the records that an election has cut off. The topic may exist.
	CutOff bool `json:"cut_off,omitempty"`
	// EndedBackup is true if this is a backup that was turned off. The topic may exist.
	EndedBackup bool `json:"ended_backup,omitempty"`
}

// TopicDeletionView is the result of the deletion of a topic, or of all its records.
type TopicDeletionView struct {
	RestorableUntil *time.Time `json:"kept_until"`      // null if nothing can be restored
	Notes           []string   `json:"notes,omitempty"` // where records stay after a purge, and which groups lose their dead letters
	// Partial is true if a restore brings back only the records that were uploaded earlier, because
	// the topic's uploads are turned off.
	Partial bool `json:"partial,omitempty"`
}

// RestoredTopicView describes a restored topic or, in a dry run, what a restore would bring back.
type RestoredTopicView struct {
	Source     string              `json:"source"`
	SourceID   string              `json:"source_id"`
	Deleted    *time.Time          `json:"deleted"` // null if the source exists
	Partitions []RestoredPartition `json:"partitions"`
	Groups     int                 `json:"groups"` // the number of groups whose offsets are restored
	Notes      []string            `json:"notes"`  // caveats about the restored topic
}

// Offsets returns the number of restored offsets.
func (v *RestoredTopicView) Offsets() (n int64) {
	for _, p := range v.Partitions {
		n += p.End - p.Start
	}
	return n
}

// RestoredPartition has the offsets of a restored partition.
type RestoredPartition struct {
	Partition int32 `json:"partition"`
	Start     int64 `json:"start_offset"`
	End       int64 `json:"end_offset"`
}
