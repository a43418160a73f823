package standby

import (
	"context"
	"errors"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

const (
	// arrivalObjects is the number of a tier's newest objects that may still be on their way to a
	// replicated bucket.
	arrivalObjects = 64
	// arrivalPolls is how long a promotion waits for these objects, as a multiple of Options.Poll:
	// by default a minute.
	arrivalPolls = 12
)

// lacks implements backup.Follower.Lacks. A damaged manifest counts as arrived: it is rebuilt like
// any other damaged manifest.
func lacks(ctx context.Context, b bucket.Bucket, directory string, id kafka.TopicPartition, tier metadata.Tier, from kafka.Offset) (string, error) {
	key := format.ManifestKey(directory, id, tier.Manifest)
	content, err := bucket.ReadAll(ctx, b, key, format.ManifestBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		return key, nil
	}
	if err != nil {
		return "", err
	}
	m, damaged := format.DecodeManifest(tier.Manifest, content)
	if damaged != nil {
		return "", nil
	}
	from = max(from, tier.Start)
	var keys []string
	for _, older := range m.Older {
		if older.End > from {
			keys = append(keys, older.Key)
		}
	}
	for _, o := range m.Objects {
		if o.End > from {
			keys = append(keys, o.Key)
		}
	}
	for _, key := range slices.Backward(keys[max(0, len(keys)-arrivalObjects):]) {
		if _, err := b.Stat(ctx, key); errors.Is(err, bucket.ErrNotFound) {
			return key, nil
		} else if err != nil {
			return "", err
		}
	}
	return "", nil
}
