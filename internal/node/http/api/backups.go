package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// BackupsView is the response to GET /v1/backups: the clusters that can be restored from the
// bucket.
type BackupsView struct {
	Bucket    string       `json:"bucket"`
	Directory string       `json:"directory"`        // this cluster's directory in the bucket
	Fenced    string       `json:"fenced,omitempty"` // why this cluster does not use the bucket
	Clusters  []BackupView `json:"clusters"`
}

// BackupView is a cluster's newest backup.
type BackupView struct {
	Directory  string       `json:"directory"`
	Cluster    string       `json:"cluster"` // the ID of the cluster that uses the directory now
	Saved      time.Time    `json:"saved"`
	Topics     int          `json:"topics"`
	Partitions int          `json:"partitions"`
	HasObjects bool         `json:"has_objects"` // the bucket has objects of topics, which may be newer than the backup
	Restoring  bool         `json:"restoring"`   // a restore is in progress
	Restored   *RestoreView `json:"restored"`    // this cluster's restore from the directory; null if no restore has finished
}

// ProtectionView is the response to GET /v1/backups/topics: how far the topics would survive the
// loss of the cluster.
type ProtectionView struct {
	Enabled bool                  `json:"enabled"` // the cluster has backup.enable
	Topics  []TopicProtectionView `json:"topics"`  // by name, without internal topics
	// Barred says why this cluster cannot write to the bucket, whatever its keys are.
	Barred string `json:"barred,omitempty"`
	// KeepSeconds is how long deleted topics and records can be restored.
	KeepSeconds float64            `json:"keep_seconds"`
	Deleted     []DeletedTopicView `json:"deleted"` // that can be restored, the latest first
}

// TopicProtectionView is the state of a topic.
type TopicProtectionView struct {
	Topic string `json:"topic"`
	State string `json:"state"` // protected, behind, unprotected, opted_out, or stuck while it is restored
	// AgeSeconds is the age from which all committed records are in the bucket; null if unknown.
	AgeSeconds *float64 `json:"age_seconds"`
	Why        string   `json:"why,omitempty"` // why the topic is not protected
}

// Some states of a TopicProtectionView.
const (
	TopicProtected = "protected"
	TopicOptedOut  = "opted_out"
	TopicStuck     = "stuck"
)

// RestoreView describes a restore or, with the parameter directory, the plan of a restore.
type RestoreView struct {
	Directory string     `json:"directory"`
	Saved     time.Time  `json:"saved"`    // when the backup was written
	Finished  *time.Time `json:"finished"` // null for a plan
	Topics    int        `json:"topics"`
	Groups    int        `json:"groups"`
	Records   int64      `json:"records"` // number of offsets in the bucket
	Lost      []LostView `json:"lost"`    // records that the cluster had and the bucket lacks
	Failed    []string   `json:"failed"`
	// Reported is the time up to which the list in lost is complete; null if unknown.
	Reported *time.Time `json:"reported"`
	// AbortedIn are the topics in which the restore aborts committed transactions, because the
	// transactions were not published completely. Empty in a plan.
	AbortedIn []string `json:"aborted_in"`
	// EmptyTopics had no remote storage: the topics are restored, but without their records.
	EmptyTopics    []string             `json:"empty_topics"`
	DroppedOffsets []DroppedOffsetsView `json:"dropped_offsets"`
	Skipped        []SkippedView        `json:"skipped"` // records in the bucket that are not restored
	Notes          []string             `json:"notes"`   // what an operator should check
	// Saving is true until the cluster's own backups and tiers contain everything that the restore
	// took over.
	Saving bool `json:"saving"`
}

// DroppedOffsetsView names the topics in which the offsets of a group are not restored.
type DroppedOffsetsView struct {
	Group  string   `json:"group"`
	Topics []string `json:"topics"`
}

// SkippedView is a range of records whose objects are not used, and may be deleted.
type SkippedView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from_offset"`
	To        kafka.Offset `json:"to_offset"` // exclusive
	Prefix    string       `json:"prefix"`    // common prefix of the objects' keys
	Reason    string       `json:"reason"`
}

// LostView is a range of lost records.
type LostView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from_offset"`
	To        kafka.Offset `json:"to_offset"` // exclusive, as last reported
	Reported  time.Time    `json:"reported"`
}
