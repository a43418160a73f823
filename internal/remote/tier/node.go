package tier

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Backups is the part of backup.Service that the manager uses.
type Backups interface {
	// Fenced returns an error unless this node has proof that its cluster owns the directory in the
	// bucket. After an error, nothing may be written or deleted there.
	Fenced() error
	// Barred returns the same error as Fenced, but only if it will not go away by itself.
	Barred() error
	// Confirm reads the directory's owner from the bucket. A nil error means that this cluster
	// still owned it after all earlier writes had completed.
	Confirm(context.Context) error
	// Deletable returns the metadata offset of the cluster's newest backup, or 0 while nothing may
	// be deleted. Objects that this backup may refer to stay, because a restore would need them.
	Deletable() metadata.Offset
	// SaveUpTo returns once a backup includes the metadata up to an offset.
	SaveUpTo(context.Context, metadata.Offset) error
	// SaveFlushed saves a backup after FlushTopic.
	SaveFlushed(context.Context) error
}

// Disk is the part of store.Store that the manager uses.
type Disk interface {
	// Written returns the bytes that producers and leaders have written to this node so far.
	Written() int64
	// DiskFull reports whether this node's disk is nearly full.
	DiskFull() bool
}

// Shares tells retention which records share groups still need; see store.Options.
type Shares interface {
	Held(id kafka.TopicPartition, end kafka.Offset) kafka.Offset
}

// Loader is the part of undo.Service that the manager uses.
type Loader interface {
	// Load does one step of restoring a partition that has metadata.Tier.Loading set, and reports
	// whether the partition is ready.
	Load(context.Context, kafka.TopicPartition, kafka.LeaderEpoch) (ready bool, err error)
}
