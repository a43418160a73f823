package metadata

import "cmp"

// BucketDirectoryKey is the cluster-wide broker configuration key that names the cluster's
// directory in the bucket.
const BucketDirectoryKey = "bucket.directory"

// BucketDirectory returns the directory of this cluster's objects in the bucket: the cluster's ID
// or, in a restored or following cluster, the ID of the original cluster. The directory does not
// change while there are tiers.
func (img *Image) BucketDirectory() string {
	config := img.Config(Resource{Type: BrokerResource})
	if dir := cmp.Or(config[FollowsKey], config[BucketDirectoryKey]); dir != "" {
		return dir
	}
	return img.clusterID
}

// Tiers reports whether a topic has records in the bucket or may write them.
func (img *Image) Tiers() bool {
	for topic := range img.Topics() {
		if img.HasTier(topic) {
			return true
		}
	}
	return img.DroppedTierCount() > 0
}
