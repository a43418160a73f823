package metadata

import (
	"time"

	"chronik/internal/base/compat"
)

// With BackupKey, each topic without tiered storage gets a copy in the bucket. A copy is a Tier
// with the same objects and manifests, but the disks keep all of its records, and no client reads
// it. So it can hold a compacted log, and can be replaced or deleted at any time. A restore or a
// second region loads a copy onto the disks.

const (
	// BackupLevel is the lowest cluster level with copies.
	BackupLevel compat.Level = 12
	// BackupKey is the key of all brokers that turns copies on.
	BackupKey = "backup.enable"
	// TopicBackupKey is the topic key with which a topic opts out.
	TopicBackupKey = "chronik.backup"
	// backupPublishInterval is the time between two packs that BackupKey implies.
	backupPublishInterval = 5 * time.Second
)

// BacksUp reports whether the cluster has BackupKey.
func (img *Image) BacksUp() bool {
	return img.level >= BackupLevel && isTrue(img.Config(Resource{Type: BrokerResource})[BackupKey])
}

// Copies reports whether the bucket gets a copy of a topic, which may be nil.
func (img *Image) Copies(t *Topic) bool {
	if t == nil || t.Internal || !img.BacksUp() || t.Tiered() {
		return false
	}
	value, set := t.Config[TopicBackupKey]
	return !set || isTrue(value)
}

// PublishInterval returns the time between two packs of a node with this
// region.publish.interval.ms; 0 if the node publishes none.
func (img *Image) PublishInterval(configured time.Duration) time.Duration {
	if configured == 0 && img.BacksUp() {
		return backupPublishInterval
	}
	return configured
}

// Served returns the tier if it is a part of the log, which clients read; nil for nil and for a
// copy.
func (t *Tier) Served() *Tier {
	if t == nil || t.Copy {
		return nil
	}
	return t
}
