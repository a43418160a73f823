package bucket

import (
	"context"
	"slices"
	"strings"

	"chronik/internal/base/invariant"
)

// DeleteSuperseded deletes old objects of a series, such as backups. It asserts that none of them
// is among those that have taken their place.
func DeleteSuperseded(ctx context.Context, b Bucket, old []string, current ...string) error {
	for _, key := range current {
		if slices.Contains(old, key) {
			return invariant.Broken("%s would be deleted as superseded, but is current", key)
		}
	}
	return b.Delete(ctx, old...)
}

// DeleteBelow deletes objects that may go because of where they are. It asserts that each key
// begins with the prefix.
func DeleteBelow(ctx context.Context, b Bucket, prefix string, keys []string) error {
	for _, key := range keys {
		if !strings.HasPrefix(key, prefix) {
			return invariant.Broken("%s would be deleted with the objects below %s", key, prefix)
		}
	}
	return b.Delete(ctx, keys...)
}
