package metadata

import (
	"chronik/internal/base/kafka"
)

// Configuration keys of all brokers in a cluster that follows another one.
const (
	// FollowsKey is the directory in the bucket of the followed cluster. While it is set, this cluster is a copy: it takes topics and records only
	// from there.
	FollowsKey = "region.follows"
	// PromoteKey is set to the ID of the cluster that owns the directory to replace that cluster by this one.
	PromoteKey = "region.promote"
	// RestoresKey is "true" while this cluster is restored from the directory: it keeps what it has, and clients wait for the end.
	RestoresKey = "region.restores"
	// DiscardsKey is "true" while this cluster removes the records that the followed one has lost.
	DiscardsKey = "region.discards"
)

// Follows returns the directory in the bucket of the cluster that this one follows; "" if it follows none.
func (img *Image) Follows() string { return img.Config(Resource{Type: BrokerResource})[FollowsKey] }

// Promotes returns the ID of the cluster that this one is about to replace; "" if it is not being promoted.
func (img *Image) Promotes() string { return img.Config(Resource{Type: BrokerResource})[PromoteKey] }

// Restores reports whether this cluster is being restored from the directory that it follows.
func (img *Image) Restores() bool {
	return img.Config(Resource{Type: BrokerResource})[RestoresKey] != ""
}

// DiscardReason is the reason of leader epochs in which replicas remove such records.
const DiscardReason = "discarding records that the followed cluster has lost"

// Discards reports whether this cluster removes the records that the followed one has lost.
func (img *Image) Discards() bool {
	return img.Config(Resource{Type: BrokerResource})[DiscardsKey] != ""
}

// Mirrors reports whether the records of a topic come from a followed cluster. Nobody else writes them.
func (img *Image) Mirrors(topic *Topic) bool { return !topic.Internal && img.Follows() != "" }

// MirrorPartitions changes partitions of a topic while this cluster follows another one.
type MirrorPartitions struct {
	Topic      kafka.TopicID
	Partitions []MirrorPartition
	Reason     string
}

// MirrorPartition is a change of one partition.
type MirrorPartition struct {
	Index int32
	// Tier is that of the followed cluster; nil if it stays.
	Tier *Tier
	// LeaderEpoch is the least that the partition gets: those of its records must be lower. With a higher one, replicas that end before the tier
	// continue at its end.
	LeaderEpoch kafka.LeaderEpoch
}

// PromotedEpochs is the number by which leader epochs rise when a cluster replaces another one. Clients ignore metadata with a lower epoch than they
// know, and the other cluster may have had more elections than its last backup has.
const PromotedEpochs = 1000
