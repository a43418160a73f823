package backup

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A replicated bucket receives objects in any order, so a backup may arrive before the objects that
// its tiers refer to. A standby's partition keeps its old tier until they have arrived. Otherwise
// it would delete its local copy of these records, and a promotion would not report them as lost.

const (
	// arrivalMax is the time after which an object counts as lost, so that it does not hold up
	// later ones for ever.
	arrivalMax = time.Hour
	// arrivalUsual is the time for which a missing object is not reported as a problem.
	arrivalUsual = time.Minute
	// arrivalChecks is the number of partitions that are checked at a time.
	arrivalChecks = 32
)

// awaited is the oldest tier of a partition whose objects have not all arrived.
type awaited struct {
	tier  *metadata.Tier
	since time.Time
}

// Awaits reports whether the last Copy left out uploads whose objects have not arrived.
func (f *Follower) Awaits() bool { return len(f.awaited) > 0 }

// holdBack finds the partitions that cannot get the backup's tier yet, because objects are missing.
func (f *Follower) holdBack(ctx context.Context, c *copier) error {
	img, now := f.store.Image(), f.Clock.Now()
	if f.Lacks == nil || img.Restores() {
		return nil
	}
	c.held = map[kafka.TopicPartition]*metadata.Tier{}
	if f.from.entry.Cluster == img.ClusterID() {
		f.holdAll(c, img)
		return nil
	}
	waiting := map[kafka.TopicPartition]awaited{}
	var mu sync.Mutex
	checks, ctx := errgroup.WithContext(ctx)
	checks.SetLimit(arrivalChecks)
	for topic := range f.from.topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			own := img.Partition(id)
			if own == nil || p.Tier.Empty() || own.Tier != nil && own.Tier.Manifest == p.Tier.Manifest {
				continue
			}
			checks.Go(func() error {
				key, usable, a, err := f.check(ctx, id, own.Tier, awaited{p.Tier, now})
				if key == "" || err != nil {
					return err
				}
				mu.Lock()
				defer mu.Unlock()
				c.held[id], waiting[id] = usable, a
				if now.Sub(a.since) > arrivalUsual {
					c.result.Failed = append(c.result.Failed,
						fmt.Sprintf("newest uploads of %s/%d: %s has not arrived in the bucket", topic.Name, p.Index, key))
				}
				return nil
			})
		}
	}
	if err := checks.Wait(); err != nil {
		return err
	}
	slices.Sort(c.result.Failed)
	f.awaited = waiting
	return nil
}

// holdAll freezes the tiers once this cluster has taken over the directory, because the promotion
// ends transactions based on them. A tier may still grow by the objects found at the takeover, but
// only if all earlier objects have arrived.
func (f *Follower) holdAll(c *copier, img *metadata.Image) {
	f.awaited = nil
	found := f.from.continued()
	for topic := range f.from.topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			own := img.Partition(id)
			if own == nil || own.Tier == nil && p.Tier.Empty() || found[id] && tierOf(own).End < p.Tier.End {
				continue
			}
			if c.held[id] = nil; !p.Tier.Empty() && (own.Tier == nil || own.Tier.End < p.Tier.End) {
				c.result.Failed = append(c.result.Failed, fmt.Sprintf("newest uploads of %s/%d: an object has not arrived in the bucket", topic.Name, p.Index))
			}
		}
	}
}

// check returns the key of an object that a partition's newest tier needs and the bucket lacks;
// empty if that tier can be used. Otherwise usable is an earlier tier that is complete by now, or
// nil, and next is the tier to wait for. Waiting only for the newest tier would not work: under
// steady uploads it may never be complete.
func (f *Follower) check(
	ctx context.Context, id kafka.TopicPartition, own *metadata.Tier, newest awaited,
) (key string, usable *metadata.Tier, next awaited, err error) {
	var from kafka.Offset
	if own != nil {
		from = own.End
	}
	if key, err = f.Lacks(ctx, id, *newest.tier, from); key == "" || err != nil {
		return "", nil, next, err
	}
	earlier, waits := f.awaited[id]
	switch {
	case !waits || earlier.tier.Equal(own):
		return key, nil, newest, nil
	case newest.since.Sub(earlier.since) > arrivalMax && f.store.Image().Promotes() == "":
		return "", nil, next, nil
	case earlier.tier.Equal(newest.tier):
		return key, nil, earlier, nil
	}
	if lacking, err := f.Lacks(ctx, id, *earlier.tier, from); lacking != "" || err != nil {
		return key, nil, earlier, err
	}
	return key, earlier.tier, newest, nil
}
