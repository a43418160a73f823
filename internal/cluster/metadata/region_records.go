package metadata

import (
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// RegionLevel is the lowest cluster level at which a cluster can upload recent records (packs) for
// a standby, or be a standby.
const RegionLevel compat.Level = 5

// RestoreLevel is the lowest cluster level at which a restore works like a standby that is promoted
// at once. So it also restores the recent records in packs.
const RestoreLevel compat.Level = 6

// CutLevel is the lowest cluster level at which commit markers identify their transaction, and the
// bucket has cuts: objects that say which transactions are completely uploaded.
const CutLevel compat.Level = 12

// Cuts reports whether the cluster publishes cuts, which let a standby keep transactions whole.
// interval is the node's region.publish.interval.ms.
func (img *Image) Cuts(interval time.Duration) bool {
	return img.PublishInterval(interval) > 0 && img.Level() >= CutLevel && img.Follows() == "" &&
		img.Topic(kafka.TransactionStateTopic) != nil && img.Tiers()
}
