package restore

import (
	"context"
	"slices"

	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
)

// EmptyFirstDirectory deletes the records in the directory that a cluster had before it was
// restored. They are those of topics that were purged to make way, which nothing else would erase.
// It deletes nothing if the newest backup there has a topic that this cluster has not purged: a
// copy of this cluster, or a successor, may use the directory.
func EmptyFirstDirectory(ctx context.Context, b bucket.Bucket, img *metadata.Image) error {
	if img.DroppedTierCount() == 0 || img.BucketDirectory() == img.ClusterID() {
		return nil
	}
	c := ownership.NewChain(b, img.ClusterID())
	last, err := c.Newest(ctx, nil)
	if last == nil || last.Owner() != img.ClusterID() {
		return err
	}
	_, saved, err := c.Read(ctx, last.Number)
	if bucket.IsError(err) {
		return err
	}
	if saved == nil || !allPurged(saved, img) { // a damaged backup proves nothing
		return nil
	}
	// The backups go last, because a repetition needs them. Without them, nobody takes the
	// directory for a cluster that could be restored.
	for _, element := range []string{"/topics/", "/kept/", "/packs/", "/backups/"} {
		var keys []string
		for o, err := range b.List(ctx, c.Directory+element, "") {
			if err != nil {
				return err
			}
			keys = append(keys, o.Key)
		}
		if err := bucket.DeleteBelow(ctx, b, img.ClusterID()+element, keys); err != nil {
			return err
		}
	}
	return nil
}

// allPurged reports whether saved has topics in the bucket, and img has purged all of them.
func allPurged(saved, img *metadata.Image) bool {
	used := slices.Collect(saved.DroppedTiers())
	for topic := range saved.Topics() {
		if saved.HasTier(topic) {
			used = append(used, metadata.DroppedTier{Topic: topic.ID})
		}
	}
	return len(used) > 0 && !slices.ContainsFunc(used, func(d metadata.DroppedTier) bool {
		return !img.HasDroppedTier(d.Topic) || img.Dropped(d.Topic).Restorable != nil
	})
}
