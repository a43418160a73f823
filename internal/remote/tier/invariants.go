package tier

import (
	"slices"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

// assertUnlisted returns the keys without those that a pass must never delete: the objects of other
// partitions, and what the partition's tier names now. It reads nothing from the bucket, so it
// knows the segment objects only if the newest manifest is in memory, as it is after each upload.
func (r *pass) assertUnlisted(keys []string) []string {
	if len(keys) == 0 {
		return nil
	}
	listed := map[string]bool{}
	if tier := r.tier(); !tier.Empty() {
		current := format.ManifestKey(r.directory(), r.id, tier.Manifest)
		listed[current] = true
		if m := r.m.manifests.cached(current); m != nil {
			for _, o := range m.Objects {
				listed[o.Key] = o.End > tier.Start
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		name, ok := format.ParseKey(key)
		if !listed[key] && (!ok || name.Partition == r.id) {
			return false
		}
		_ = invariant.Broken("%s would delete %s, which is in use", r.id, key) // the other keys may go
		return true
	})
}

// assertGone checks that a topic neither exists nor can be restored, before its objects go.
func assertGone(img *metadata.Image, id kafka.TopicID) error {
	if topic := img.TopicOrRestorable(id); topic != nil {
		return invariant.Broken("the objects of topic %s would be deleted, although it exists or is kept", topic.Name)
	}
	return nil
}
