package standby

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

const (
	// listedMax limits the listing of a partition with many objects. After this many, it skips
	// ahead to roughly the same number of newest objects.
	listedMax = 1000
	// findsAtOnce is the number of partitions whose objects are read at a time.
	findsAtOnce = 32
)

// listing holds the objects of a partition that were found in the bucket.
type listing struct {
	id    kafka.TopicPartition
	topic *metadata.Topic // in the backup; nil if it is newer
	tier  metadata.Tier   // in the backup
	epoch kafka.LeaderEpoch

	present   []metadata.OffsetRange // of objects that begin within tier
	beyond    []segment              // that end after tier
	manifests []bucket.Object
	jumped    bool // the listing has left out objects
	// open is true right after the listing has skipped ahead. The last range in present then stands
	// for the skipped objects, and the next object sets its end.
	open bool

	name    string // of the topic
	written int64  // the time of the newest manifest, in milliseconds since 1970
	found   backup.Found
}

type segment struct {
	format.Name
	key  string
	size int64
}

// Find compares the objects of a directory with a backup. It implements backup.Finder.
func Find(ctx context.Context, b bucket.Bucket, q backup.Search) (*backup.Found, error) {
	listed := map[kafka.TopicPartition]*listing{}
	for topic := range q.Image.Topics() {
		for p := range topic.Partitions.All() {
			if !p.Tier.Empty() {
				listed[topic.TopicPartition(p.Index)] = newListing(q.Image, topic.TopicPartition(p.Index))
			}
		}
	}
	for after, more := "", true; more; more = after != "" {
		var err error
		if after, err = listFrom(ctx, b, q, listed, after); err != nil {
			return nil, err
		}
	}
	all := slices.SortedFunc(maps.Values(listed), func(a, b *listing) int { return a.id.Compare(b.id) })
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(findsAtOnce)
	for _, l := range all {
		reads.Go(func() error {
			l.findMissing()
			if err := l.continueTier(ctx, b, q); err != nil {
				return fmt.Errorf("partition %s: %w", l.id, err)
			}
			return nil
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	return collect(all), nil
}

// collect joins the findings of all partitions. Of two new topics with one name, the later one
// comes first.
func collect(all []*listing) *backup.Found {
	names, written := map[kafka.TopicID]string{}, map[kafka.TopicID]int64{}
	for _, l := range all {
		names[l.id.Topic], written[l.id.Topic] = cmp.Or(names[l.id.Topic], l.name), max(written[l.id.Topic], l.written)
	}
	slices.SortStableFunc(all, func(a, b *listing) int { return cmp.Compare(written[b.id.Topic], written[a.id.Topic]) })
	found := &backup.Found{}
	for _, l := range all {
		for _, t := range l.found.Tiers {
			t.Name = names[l.id.Topic]
			found.Tiers = append(found.Tiers, t)
		}
		for _, o := range l.found.Skipped {
			o.Name = names[l.id.Topic]
			found.Skipped = append(found.Skipped, o)
		}
		found.Missing = append(found.Missing, l.found.Missing...)
	}
	return found
}

func newListing(img *metadata.Image, id kafka.TopicPartition) *listing {
	l := &listing{id: id, topic: img.TopicByID(id.Topic)}
	if l.topic != nil {
		l.name = l.topic.Name
	}
	if p := img.Partition(id); p != nil {
		l.epoch, l.tier = p.LeaderEpoch, img.TierOf(id)
	}
	return l
}

// partitionsMax exceeds any real partition count. It keeps a stray object from creating a topic
// with billions of partitions.
const partitionsMax = 1_000_000

// listFrom lists the objects after a key. It returns the key after which to continue, if any.
func listFrom(ctx context.Context, b bucket.Bucket, q backup.Search, listed map[kafka.TopicPartition]*listing, after string) (string, error) {
	for o, err := range b.List(ctx, format.ClusterPrefix(q.Directory), after) {
		if err != nil {
			return "", err
		}
		name, ok := format.ParseKey(o.Key)
		id := name.Partition
		if !ok || o.Key <= after || id.Partition < 0 || id.Partition >= partitionsMax {
			continue
		}
		l := listed[id]
		if l == nil {
			if q.Image.HasDroppedTier(id.Topic) || q.Image.TopicByID(id.Topic) == nil && q.Image.WasDeleted(id.Topic) {
				continue
			}
			l = newListing(q.Image, id)
			listed[id] = l
		}
		if name.Manifest {
			l.manifests = append(l.manifests, o)
		} else if to := l.add(segment{name, o.Key, o.Size}); to > 0 {
			return fmt.Sprintf("%s%020d", format.PartitionPrefix(q.Directory, id), to), nil
		}
	}
	return "", nil
}

// add notes an object. It returns the offset at which the listing should continue, or 0.
func (l *listing) add(s segment) kafka.Offset {
	if l.open {
		l.present[len(l.present)-1].End, l.open = s.Start, false
	}
	if s.End > l.tier.End {
		l.beyond = append(l.beyond, s)
	}
	if s.Start >= l.tier.End {
		return 0
	}
	l.present = append(l.present, metadata.OffsetRange{Start: s.Start, End: s.End})
	to := l.tier.End - (s.End - l.present[0].Start)
	if l.jumped || len(l.present) < listedMax || to <= s.End {
		return 0
	}
	l.jumped, l.open = true, true
	l.present = append(l.present, metadata.OffsetRange{Start: s.End, End: to})
	return to
}

// findMissing notes the offsets of the saved tier that no listed object has.
func (l *listing) findMissing() {
	if l.tier.Empty() {
		return
	}
	at := l.tier.Start
	for _, s := range l.topic.Shares { // these records of a fork are in the objects of other topics
		if l.tier.Generation == 0 && int(l.id.Partition) < len(s.Ends) {
			at = max(at, s.Ends[l.id.Partition])
		}
	}
	for _, r := range append(l.present, metadata.OffsetRange{Start: l.tier.End, End: l.tier.End}) {
		if to := min(r.Start, l.tier.End); to > at {
			l.found.Missing = append(l.found.Missing, l.objects(at, to))
		}
		at = max(at, r.End)
	}
}

func (l *listing) objects(from, to kafka.Offset) backup.Objects {
	return backup.Objects{Topic: l.id.Topic.Hex(), Name: l.name, Partition: l.id.Partition, From: from, To: to}
}
