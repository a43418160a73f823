package metadata

import "chronik/internal/base/compat"

// RegionLevel is the lowest cluster level at which a cluster can publish packs for a second region,
// or follow another cluster.
const RegionLevel compat.Level = 5

// RestoreLevel is the lowest cluster level at which a restore works like following another cluster
// and being promoted, so that the restored cluster also gets the records in packs.
const RestoreLevel compat.Level = 6
