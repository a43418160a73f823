package restore

import (
	"context"
	"maps"
	"math"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// If the newest backups are damaged or missing, a restore uses one that may know neither a topic
// nor the last uploads to its copy. The packs show what the lost backups had. Suppose that the
// backup has a copy up to offset 100, and a pack says that packs begin at 300. A node says so only
// after a backup had the copy up to 300, so the manifest that ends there was committed.

// completeFound adds to found what a listing of the segment objects does not show: the content of
// lost backups.
func (s *source) completeFound(ctx context.Context, c *ownership.Chain, found *Found) error {
	if err := s.readPacks(ctx, c); err != nil {
		return err
	}
	packs := s.packs
	for _, id := range slices.SortedFunc(maps.Keys(packs), kafka.TopicPartition.Compare) {
		latest := &history.Source{}
		for _, p := range packs[id] {
			if p.Promised.End > latest.Promised.End && !s.cutOff(id, p) {
				latest = p
			}
		}
		t := FoundTier{
			Topic: id.Topic.Hex(), Name: s.known.names[id.Topic.Hex()], Partition: id.Partition,
			LeaderEpoch: latest.Epoch,
		}
		switch topic := s.img.TopicByID(id.Topic); {
		case latest.Promised.End == 0 || latest.Written < s.saved.Written || s.pinned[id]:
		case s.img.Copies(topic) && latest.Promised.Start > max(s.img.TierOf(id).End, latest.Log.Start):
			if err := s.findCopy(ctx, c, id, latest.Promised.Start, &t); err != nil {
				return err
			}
			if t.End > 0 {
				found.Tiers = append(found.Tiers, t)
			}
		case s.img.Partition(id) == nil && latest.Promised.Start <= latest.Log.Start && s.mayAdd(id, t.Name, found):
			found.Tiers = append(found.Tiers, t) // all its records are in packs
		}
	}
	return nil
}

// cutOff reports whether a former leader's claim is about a log that an unclean election has
// replaced since. Its offsets, and the manifests that end there, belong to other records.
func (s *source) cutOff(id kafka.TopicPartition, claim *history.Source) bool {
	p := s.img.Partition(id)
	return p != nil && claim.Epoch < p.LastLoss() || s.plan(id, nil).Limit(claim.Writer) < claim.Promised.End
}

// mayAdd reports whether a partition that only packs have belongs to a user's topic that exists.
func (s *source) mayAdd(id kafka.TopicPartition, name string, found *Found) bool {
	if name == "" || name == kafka.TransactionStateTopic || s.img.WasDeleted(id.Topic) || s.img.HasDroppedTier(id.Topic) {
		return false
	}
	topic := id.Topic.Hex()
	return !slices.ContainsFunc(found.Tiers, func(t FoundTier) bool { return t.Topic == topic && t.Partition == id.Partition }) &&
		!slices.ContainsFunc(found.Skipped, func(o Objects) bool { return o.Topic == topic })
}

// findCopy fills t from the partition's newest manifest that ends at an offset, if there is one.
func (s *source) findCopy(ctx context.Context, c *ownership.Chain, id kafka.TopicPartition, end kafka.Offset, t *FoundTier) error {
	saved := s.img.TierOf(id)
	var written int64
	for o, err := range c.Bucket.List(ctx, format.PartitionPrefix(c.Directory, id), "") {
		if err != nil {
			return err
		}
		name, ok := format.ParseKey(o.Key)
		if !ok || !name.Manifest {
			continue
		}
		m, err := readManifest(ctx, c.Bucket, o.Key)
		if err != nil {
			return err
		}
		if m == nil || m.End() != end || m.Written < written {
			continue
		}
		written = m.Written
		objects, size := m.Totals()
		*t = FoundTier{Topic: t.Topic, Name: t.Name, Partition: t.Partition, LeaderEpoch: t.LeaderEpoch, Manifest: name.ID.String(),
			From: saved.End, Start: max(saved.Start, m.Start()), End: end, Objects: int32(min(objects, math.MaxInt32)), Bytes: size}
	}
	return nil
}
