package restore

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"sort"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/clustertest"
)

const (
	pageObjects = 1000
	requestTime = 100 * time.Millisecond
)

// large is a bucket that lists many objects of ten records each, without storing them.
type large struct {
	bucket.Bucket
	partitions []kafka.TopicPartition // in the order of their keys
	objects    int                    // of each partition
	gone       map[string]bool
	failing    map[string]*atomic.Bool // the first listing that reaches such a key fails
}

func (b *large) key(i int) string {
	start := kafka.Offset(i%b.objects) * 10
	return format.SegmentKey("lost", b.partitions[i/b.objects], start, start+10, 0, format.ID{})
}

func (b *large) List(_ context.Context, _, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		total := len(b.partitions) * b.objects
		first := sort.Search(total, func(i int) bool { return b.key(i) > after })
		for i := first; i < total; i++ {
			if (i-first)%pageObjects == 0 {
				time.Sleep(requestTime)
			}
			key := b.key(i)
			if failed := b.failing[key]; failed != nil && !failed.Swap(true) {
				yield(bucket.Object{}, bucket.ErrUnavailable)
				return
			}
			if !b.gone[key] && !yield(bucket.Object{Key: key, Size: 1}, nil) {
				return
			}
		}
	}
}

// newLarge returns a bucket, and a backup that has all of its objects but each partition's last.
func newLarge(partitions, objects int) (*large, Search) {
	b := &large{Bucket: mem(), objects: objects, gone: map[string]bool{}, failing: map[string]*atomic.Bool{}}
	tier := metadata.Tier{End: kafka.Offset(10 * (objects - 1)), Objects: int32(objects - 1), Manifest: [16]byte{1}}
	var saved []*pb.Partition
	for i := range int32(partitions) {
		b.partitions = append(b.partitions, kafka.TopicPartition{Topic: kafka.TopicID{1}, Partition: i})
		saved = append(saved, &pb.Partition{Tier: metadata.TierMessage(&tier)})
	}
	slices.SortFunc(b.partitions, func(x, y kafka.TopicPartition) int {
		return cmp.Compare(format.PartitionPrefix("", x), format.PartitionPrefix("", y))
	})
	topic := clustertest.Created("orders", kafka.TopicID{1}, map[string]string{metadata.RemoteStorageKey: "true"}, saved...)
	return b, Search{Directory: "lost", Image: clustertest.Image(topic)}
}

// A million objects are listed in seconds, although requests fail. The listing keeps two entries
// for a partition, and finds each missing object: at both ends of a span, and in the middle of a
// log.
func TestListMillionObjects(t *testing.T) {
	const objects = 4000
	partitions := 250
	if testing.Short() {
		partitions = 25
	}
	synctest.Test(t, func(t *testing.T) {
		b, q := newLarge(partitions, objects)
		for _, i := range []int{0, objects + 2000, 3*objects - 2, 3 * objects} {
			b.gone[b.key(i)] = true
		}
		for i := 1500; i < partitions*objects; i += 7001 {
			b.failing[b.key(i)] = &atomic.Bool{}
		}
		began := time.Now()
		all, err := listPartitions(t.Context(), b, q)
		mustDo(t, err)
		t.Logf("%d objects in %v", partitions*objects, time.Since(began))
		inSequence := time.Duration(partitions*objects/pageObjects) * requestTime
		if took := time.Since(began); took > inSequence/5 {
			t.Errorf("the listing took %v; one page after the other takes %v", took, inSequence)
		}
		var missing []string
		entries := 0
		for _, l := range all {
			entries += len(l.present) + len(l.beyond)
			l.findMissing()
			for _, o := range l.found.Missing {
				missing = append(missing, format.SegmentKey("lost", l.id, o.From, o.To, 0, format.ID{}))
			}
		}
		slices.Sort(missing)
		if want := slices.Sorted(maps.Keys(b.gone)); !slices.Equal(missing, want) {
			t.Errorf("missing %q, want %q", missing, want)
		}
		if entries != 2*partitions+1 { // one gap splits a range
			t.Errorf("%d entries for %d partitions", entries, partitions)
		}
	})
}

// A listing that does not advance fails, and reports no losses.
func TestListingFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, q := newLarge(1, 10)
		b.failing[b.key(0)] = &atomic.Bool{}
		if found, err := Find(t.Context(), b, q); !errors.Is(err, bucket.ErrUnavailable) {
			t.Errorf("found %+v, %v", found, err)
		}
		found, err := Find(t.Context(), b, q)
		if err != nil || len(found.Missing) > 0 || len(found.Skipped) != 1 || found.Skipped[0].From != 90 {
			t.Errorf("found %+v, %v, want only the last object, which cannot be read", found, err)
		}
	})
}
