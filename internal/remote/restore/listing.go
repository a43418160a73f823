package restore

import (
	"context"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// A store lists 1,000 objects in a request, and the next request needs the response. A million
// objects at 100 ms a request would take 100 s. So the keys are split into spans of whole
// partitions, which are listed in parallel. The backup says how many objects each partition has.
//
// The listing keeps ranges of offsets, not objects: a partition without gaps needs one range. Only
// the few objects that are newer than the backup are kept one by one.

// spanObjects is the number of objects after which the next partition begins a new span.
const spanObjects = 10_000

// partitionsMax exceeds any real partition count. It keeps a stray object from creating a topic
// with billions of partitions.
const partitionsMax = 1_000_000

// span is a range of keys that one goroutine lists.
type span struct {
	after  string // the listing continues after this key
	until  string // the key at which the next span begins; empty for the last span
	listed map[kafka.TopicPartition]*listing
}

// listPartitions returns all partitions that have objects or should have some, sorted.
func listPartitions(ctx context.Context, b bucket.Bucket, q Search) ([]*listing, error) {
	spans := splitKeys(q)
	lists, ctx := errgroup.WithContext(ctx)
	lists.SetLimit(findsAtOnce)
	for _, s := range spans {
		lists.Go(contain.Func(func() error { return s.list(ctx, b, q) }))
	}
	if err := lists.Wait(); err != nil {
		return nil, err
	}
	var all []*listing
	for _, s := range spans {
		all = slices.AppendSeq(all, maps.Values(s.listed))
	}
	slices.SortFunc(all, func(a, b *listing) int { return a.id.Compare(b.id) })
	return all, nil
}

// splitKeys returns spans that cover all keys, including those of topics that the backup lacks.
func splitKeys(q Search) []*span {
	uploaded := map[string]*listing{} // by key prefix
	for topic := range q.Image.Topics() {
		for p := range topic.Partitions.All() {
			if !p.Tier.Empty() {
				id := topic.TopicPartition(p.Index)
				uploaded[format.PartitionPrefix(q.Directory, id)] = newListing(q.Image, id)
			}
		}
	}
	last := &span{listed: map[kafka.TopicPartition]*listing{}}
	spans := []*span{last}
	objects := 0
	for _, prefix := range slices.Sorted(maps.Keys(uploaded)) {
		if objects >= spanObjects {
			last.until = prefix + "0" // precedes the partition's objects, and is a valid key
			last = &span{after: last.until, listed: map[kafka.TopicPartition]*listing{}}
			spans = append(spans, last)
			objects = 0
		}
		l := uploaded[prefix]
		last.listed[l.id] = l
		objects += int(l.tier.Objects)
	}
	return spans
}

// list lists the span. After a failure it continues at the last key, as long as that advances.
func (s *span) list(ctx context.Context, b bucket.Bucket, q Search) error {
	for {
		before := s.after
		err := s.listRest(ctx, b, q)
		if err == nil || s.after == before || ctx.Err() != nil {
			return err
		}
	}
}

func (s *span) listRest(ctx context.Context, b bucket.Bucket, q Search) error {
	after := s.after
	for o, err := range b.List(ctx, format.ClusterPrefix(q.Directory), after) {
		if err != nil {
			return err
		}
		name, ok := format.ParseKey(o.Key)
		id := name.Partition
		if !ok || o.Key <= after || id.Partition < 0 || id.Partition >= partitionsMax {
			continue
		}
		if s.until != "" && o.Key > s.until {
			break
		}
		s.after = o.Key
		l := s.listed[id]
		if l == nil {
			if q.Image.HasDroppedTier(id.Topic) || q.Image.TopicByID(id.Topic) == nil && q.Image.WasDeleted(id.Topic) {
				continue
			}
			l = newListing(q.Image, id)
			s.listed[id] = l
		}
		if name.Manifest {
			l.addManifest(name.ID, o)
		} else {
			l.addSegment(segment{name, o.Key, o.Size})
		}
	}
	return nil
}

func (l *listing) addManifest(id format.ID, o bucket.Object) {
	if id == l.tier.Manifest {
		l.savedAt = o.Modified
	}
	l.manifests = append(l.manifests, o)
	slices.SortStableFunc(l.manifests, func(a, b bucket.Object) int { return b.Modified.Compare(a.Modified) })
	l.manifests = l.manifests[:min(len(l.manifests), manifestsMax)]
}

// addSegment notes an object. Objects are listed in the order of their first offsets.
func (l *listing) addSegment(s segment) {
	if s.End > l.tier.End {
		l.beyond = append(l.beyond, s)
	}
	last := len(l.present) - 1
	switch {
	case s.Start >= l.tier.End:
	case last >= 0 && s.Start <= l.present[last].End:
		l.present[last].End = max(l.present[last].End, s.End)
	default:
		l.present = append(l.present, metadata.OffsetRange{Start: s.Start, End: s.End})
	}
}
