package publish

import (
	"slices"
	"time"

	"chronik/internal/base/invariant"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

// assertNeedless checks the reason for deleting packs (see group): the metadata at an offset
// made them needless, and the wait for their readers has begun.
func assertNeedless(packs string, since metadata.Offset, seen time.Time) error {
	if since == 0 || seen.IsZero() {
		return invariant.Broken("the packs below %s would be deleted before a backup has their records", packs)
	}
	return nil
}

// assertOlderCuts checks that only cuts before the newest one go. Their keys sort by number.
func assertOlderCuts(keys []string, newest string) error {
	if len(keys) > 0 && slices.Max(keys) >= newest {
		return invariant.Broken("%s would be deleted, although the newest cut is %s", slices.Max(keys), newest)
	}
	return nil
}

// assertSuperseded checks that packs without records go only once this node has written a newer
// one, from which readers take the ends of its partitions.
func assertSuperseded(keys []string, newest int64) error {
	i := slices.IndexFunc(keys, func(key string) bool {
		p, ok := format.ParsePackKey(key)
		return !ok || p.Time >= newest
	})
	if i >= 0 {
		return invariant.Broken("%s would be deleted, although the newest pack is from %d", keys[i], newest)
	}
	return nil
}
