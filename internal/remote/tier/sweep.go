package tier

import (
	"context"
	"errors"
	"sort"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// sweep lists the partition's objects and schedules the deletion of leftovers from failed uploads
// and deletions.
//
// Committed objects are contiguous. Suppose that the tier ends at offset 1000. An object that
// begins at 800 and is not in the manifest can never be committed, so it is deleted at once. An
// object that begins at 1000 may be an upload about to be committed, so it stays until it is older
// than any upload can be. Objects of a later leader epoch are left alone, because this node may
// have lost the leadership without knowing it yet.
func (r *pass) sweep(ctx context.Context) error {
	if err := r.m.o.Metadata.Barrier(ctx); err != nil {
		return err
	}
	tier := r.tier()
	img := r.m.o.Metadata.Image() // read after the tier: a newer fork shares nothing below tier.Start
	m, err := r.manifest(ctx, tier)
	if err == nil {
		err = r.note(ctx, tier, tier.Start) // the manifests of an empty tier are left over
	}
	if err != nil {
		return err
	}
	if !r.leads() || img.TopicByID(r.id.Topic) == nil { // a deleted topic has no tier, but may be kept
		return errNotLeader
	}
	s := sweeper{r: r, tier: tier, manifest: m, shares: img.SharesOf(r.id), abandoned: r.m.now().Add(-abandonedAge)}
	s.used = map[string]bool{format.ManifestKey(img.BucketDirectory(), r.id, tier.Manifest): true}
	for _, o := range m.Older {
		s.used[o.Key] = true
	}
	for _, o := range r.retired {
		s.used[o.key] = true
	}
	var keys []string
	for o, err := range r.m.o.Bucket.List(ctx, format.PartitionPrefix(img.BucketDirectory(), r.id), "") {
		if err != nil {
			return err
		}
		over, err := s.leftOver(ctx, o)
		if err != nil {
			return err
		}
		if over {
			r.announce(o.Key)
			keys = append(keys, o.Key)
		}
	}
	r.deleteAfter(0, keys...)
	return nil
}

// announce logs a warning if key has records that the cluster before a restore uploaded, and that
// this cluster does not use. The old cluster may have kept running, and uploaded them after the
// restore had chosen its objects.
func (r *pass) announce(key string) {
	name, _ := format.ParseKey(key)
	if !name.Manifest && name.End > r.tier().Start && name.Epoch+metadata.PromotedEpochs/2 < r.epoch {
		r.m.log.Warn("deleting an object of a replaced cluster that this one does not use", "topic", r.p.Topic(), "partition", r.id.Partition, "object", key)
	}
}

// sweeper decides which objects are left over.
type sweeper struct {
	r         *pass
	tier      metadata.Tier
	manifest  *format.Manifest
	used      map[string]bool // manifests in use, and objects whose deletion is scheduled
	shares    []metadata.OffsetRange
	abandoned time.Time // objects older than this are not part of a running upload

	part *format.Manifest // the manifest that lists the objects in the range below
	from kafka.Offset
	to   kafka.Offset
}

func (s *sweeper) leftOver(ctx context.Context, o bucket.Object) (bool, error) {
	name, ok := format.ParseKey(o.Key)
	old := o.Modified.Before(s.abandoned)
	switch {
	case !ok, s.used[o.Key]: // not written by chronik, or in use
		return false, nil
	case name.Manifest:
		if !old {
			return false, nil
		}
		return s.abandonedManifest(ctx, o.Key)
	case name.Epoch > s.r.epoch || shared(s.shares, name) || s.tier.Keeps(name.Start, name.End):
		return false, nil
	case s.r.written != nil && s.r.written.Key == o.Key:
		return false, nil
	case name.Start >= s.tier.End:
		return old, nil
	case name.End <= s.tier.Start:
		return true, nil
	}
	listed, err := s.listed(ctx, o.Key, name.Start)
	return !listed, err
}

// abandonedManifest reports whether a manifest that is not in use will never be committed. Its age
// alone cannot tell, because this node's clock may be wrong: the next leader may just have written
// it.
func (s *sweeper) abandonedManifest(ctx context.Context, key string) (bool, error) {
	m, err := s.r.m.manifests.read(ctx, key)
	if bucket.IsError(err) && !errors.Is(err, bucket.ErrNotFound) {
		return false, err
	}
	// A manifest that cannot be decoded stays: it may come from a later release.
	return err == nil && m.LeaderEpoch <= s.r.epoch, nil
}

// listed reports whether the tier's manifest has the object with this key and start offset. Calls
// must come in ascending order of start.
func (s *sweeper) listed(ctx context.Context, key string, start kafka.Offset) (bool, error) {
	if s.part == nil || start < s.from || start >= s.to {
		s.part, s.from, s.to = s.manifest, 0, s.tier.End
		for _, older := range s.manifest.Older {
			if start < older.End {
				m, err := s.r.m.manifests.get(ctx, older.Key)
				if err != nil {
					return false, err
				}
				s.part, s.to = m, older.End
				break
			}
			s.from = older.End
		}
	}
	objects := s.part.Objects
	i := sort.Search(len(objects), func(i int) bool { return objects[i].End > start })
	return i < len(objects) && objects[i].Key == key, nil
}
