package metadata

import "chronik/internal/base/compat"

// RegionLevel is the cluster level from which on a cluster can publish packs for a second region, or follow another cluster.
const RegionLevel compat.Level = 5

// RestoreLevel is the cluster level from which on a cluster is restored like one that follows another and is promoted, so that it gets the records in packs.
const RestoreLevel compat.Level = 6
