package metadata

import (
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// RegionLevel is the lowest cluster level at which a cluster can publish packs for a second region,
// or follow another cluster.
const RegionLevel compat.Level = 5

// RestoreLevel is the lowest cluster level at which a restore works like following another cluster
// and being promoted, so that the restored cluster also gets the records in packs.
const RestoreLevel compat.Level = 6

// CutLevel is the lowest cluster level at which commit markers name their transaction, and cuts in
// the bucket say which transactions are published completely.
const CutLevel compat.Level = 12

// Cuts reports whether the cluster writes cuts, given a node's region.publish.interval.ms.
func (img *Image) Cuts(interval time.Duration) bool {
	return img.PublishInterval(interval) > 0 && img.Level() >= CutLevel && img.Follows() == "" &&
		img.Topic(kafka.TransactionStateTopic) != nil && img.Tiers()
}
