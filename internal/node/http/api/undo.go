package api

import "time"

// DeletedTopicView is a deleted topic that can be restored.
type DeletedTopicView struct {
	Topic     string    `json:"topic"`
	ID        string    `json:"id"`
	Deleted   time.Time `json:"deleted"`
	KeptUntil time.Time `json:"kept_until"`
}

// TopicDeletionView is the result of the deletion of a topic.
type TopicDeletionView struct {
	KeptUntil *time.Time `json:"kept_until"`      // null if the topic cannot be restored
	Notes     []string   `json:"notes,omitempty"` // where records stay after a purge, and which groups lose their dead letters
}

// RestoredTopicView is what a restore has brought back, or would.
type RestoredTopicView struct {
	Source     string              `json:"source"`
	SourceID   string              `json:"source_id"`
	Deleted    *time.Time          `json:"deleted"` // null if the source exists
	Partitions []RestoredPartition `json:"partitions"`
	Groups     int                 `json:"groups"` // that get their offsets
	Notes      []string            `json:"notes"`  // what differs from what one may expect
}

// RestoredPartition has the offsets of a restored partition.
type RestoredPartition struct {
	Partition int32 `json:"partition"`
	Start     int64 `json:"start_offset"`
	End       int64 `json:"end_offset"`
}
