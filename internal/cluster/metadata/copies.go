package metadata

import (
	"time"

	"chronik/internal/base/compat"
)

// With BackupKey, each topic without tiered storage gets a backup copy in the bucket. A copy is a
// Tier, with the same kinds of objects and manifests. But the disks keep all of its records, and no
// client reads it. So it can hold a compacted log, and can be replaced or deleted at any time. A
// restore or a standby loads a copy onto the disks.

const (
	// BackupLevel is the lowest cluster level with copies.
	BackupLevel compat.Level = 12
	// BackupKey is the cluster-wide setting that turns backups on.
	BackupKey = "backup.enable"
	// TopicBackupKey is the topic key with which a topic opts out.
	TopicBackupKey = "chronik.backup"
	// backupPublishInterval is the default interval between uploads of recent records (packs) if
	// BackupKey is set.
	backupPublishInterval = 5 * time.Second
)

// BacksUp reports whether backups are turned on.
func (img *Image) BacksUp() bool {
	return img.level >= BackupLevel && isTrue(img.Config(Resource{Type: BrokerResource})[BackupKey])
}

// Copies reports whether the bucket gets a copy of a topic. It accepts a nil topic.
func (img *Image) Copies(t *Topic) bool {
	if t == nil || t.Internal || !img.BacksUp() || t.Tiered() {
		return false
	}
	value, set := t.Config[TopicBackupKey]
	return !set || isTrue(value)
}

// PublishInterval returns the interval at which a node uploads its recent records (packs), given
// its region.publish.interval.ms; 0 if it uploads none.
func (img *Image) PublishInterval(configured time.Duration) time.Duration {
	if configured == 0 && img.BacksUp() {
		return backupPublishInterval
	}
	return configured
}

// Served returns t if clients read from it. It returns nil if t is nil or only a backup copy.
func (t *Tier) Served() *Tier {
	if t == nil || t.Copy {
		return nil
	}
	return t
}
