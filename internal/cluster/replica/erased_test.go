package replica

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/storage/log"
)

// someErased are a record of the third batch of threes, and the whole fourth batch.
var someErased = erased.ListOf(erased.Range{From: 7, End: 8, Epoch: 9}, erased.Range{From: 9, End: 12, Epoch: 9})

// threes returns ten batches of three records, without those of a list.
func threes(t *testing.T, without erased.List, value string) (all []record.Batch) {
	for i := range kafka.Offset(10) {
		b, _, err := without.Filter(&record.Filter{Codecs: &codecs}, nil, numbered(3*i, 9, 3, value))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, b)
	}
	return all
}

// learnErased gives the nodes of some replicas the list someErased.
func learnErased(parts ...*Partition) {
	listed := metadata.ErasedPartitionMessage(metadata.ErasedPartition{Partition: testID, Offsets: someErased.Pack()})
	learn(&pb.ErasuresChanged{Listed: []*pb.ErasedPartition{listed}}, parts...)
}

// learn gives the nodes of some replicas an image with the topic and a change of its erasures.
func learn(change *pb.ErasuresChanged, parts ...*Partition) {
	topic := &pb.TopicCreated{Name: "orders", Id: testID.Topic[:]}
	img, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{
		{Kind: &pb.Record_TopicCreated{TopicCreated: topic}},
		{Kind: &pb.Record_ErasuresChanged{ErasuresChanged: change}},
	}})
	for _, p := range parts {
		p.node.metadata.(*testMetadata).image = img
	}
}

func TestErasedRecordsAreNoDifference(t *testing.T) {
	whole, clean := threes(t, erased.List{}, "v"), threes(t, someErased, "v")
	changed := slices.Clone(clean)
	changed[2] = threes(t, someErased, "w")[2]
	tooMany := threes(t, someErased.With(erased.ListOf(erased.Range{From: 8, End: 9, Epoch: 9})), "v")
	for name, tc := range map[string]struct {
		copies [][]record.Batch
		wrong  []kafka.BrokerID
	}{
		"the leader is first":   {[][]record.Batch{clean, whole, whole}, nil},
		"a follower is first":   {[][]record.Batch{whole, clean, whole}, nil},
		"a neighbour differs":   {[][]record.Batch{whole, clean, changed}, []kafka.BrokerID{3}},
		"a neighbour is erased": {[][]record.Batch{whole, tooMany, clean}, []kafka.BrokerID{2}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCompared(t, config.Default().Topic, tc.copies...)
			learnErased(c.parts...)
			found := c.run()
			reports := slices.ContainsFunc(found, func(r Comparison) bool { return r.Difference+r.Unchecked != "" })
			if wrong, _ := c.damaged(); !slices.Equal(wrong, tc.wrong) || reports != (tc.wrong != nil) {
				t.Errorf("%s: %v are damaged after %+v", name, wrong, found)
			}
		})
	}
}

// A follower may learn of an erasure, and apply it, before its leader.
func TestReplicasWithOtherListsAreNotCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		whole := threes(t, erased.List{}, "v")
		c := newCompared(t, config.Default().Topic, whole, threes(t, someErased, "v"), whole)
		learnErased(c.parts[1])
		found := c.run()
		if wrong, _ := c.damaged(); wrong != nil || !strings.Contains(found[0].Unchecked, "erasure") {
			t.Errorf("%v are damaged after %+v", wrong, found)
		}
	})
}

func TestHoleBesideErasedRecordsIsFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGapped(t, config.Default().Topic, 2, threes(t, someErased, "v"), func(_, i int) bool { return i != 4 })
		learnErased(c.parts...)
		if c.run(); !strings.Contains(c.parts[0].Audit().Missing, "offsets 12 to 14") {
			t.Errorf("%+v", c.parts[0].Audit())
		}
	})
}

// The object may be erased before the replica, but only the batches with listed offsets excuse it.
func TestErasedObjectReleasesSegments(t *testing.T) {
	for lacks, want := range map[int]kafka.Offset{0: 30, 3: 0} {
		synctest.Test(t, func(t *testing.T) {
			c := newCompared(t, config.Default().Topic, threes(t, erased.List{}, "v"))
			p := c.parts[0]
			learnErased(p)
			bytes := len(slices.Concat(threes(t, someErased, "v")[:10-lacks]...))
			p.node.remote = &oneObject{asked: 1, object: RemoteObject{End: 30, Bytes: int64(bytes)}}
			p.tier.Store(&metadata.Tier{End: 30})
			if got := p.inBucket(30); got != want {
				t.Errorf("without %d batches: deletes below %d, and reports %q", lacks, got, p.bucketLacks())
			}
		})
	}
}

// The leader has compacted offset 0 away because of offset 1, which both replicas have erased. Only
// a pending erasure excuses that: its tombstone will remove the value.
func TestErasureExcusesOlderValueWhilePending(t *testing.T) {
	second := erased.ListOf(erased.Range{From: 1, End: 2, Epoch: 9})
	listed := metadata.ErasedPartition{Partition: testID, Offsets: second.Pack()}
	pending := &metadata.Erasure{ID: 1, Request: [16]byte{1}, Partitions: []metadata.ErasedPartition{listed}}
	for change, differs := range map[*pb.ErasuresChanged]bool{
		{Started: metadata.ErasureMessage(pending)}:                              false,
		{Listed: []*pb.ErasedPartition{metadata.ErasedPartitionMessage(listed)}}: true,
	} {
		synctest.Test(t, func(t *testing.T) {
			b := record.NewBuilder()
			b.LeaderEpoch = 9
			for _, key := range []string{"a", "a", "b"} {
				b.Add(1000, []byte(key), []byte("v"))
			}
			all := []record.Batch{b.Build()}
			c := newCompared(t, compactedTopic(), nil, nil)
			c.raise(compat.Floor)
			c.extend(0, &log.CompactedRange{Next: 3, Batches: thinned(t, all, func(o kafka.Offset) bool { return o == 2 })})
			c.extend(1, &log.CompactedRange{Next: 3, Batches: thinned(t, all, func(o kafka.Offset) bool { return o != 1 })})
			learn(change, c.parts...)
			if r := c.run()[0]; r.Unchecked != "" || strings.Contains(r.Difference, "offset 0 is the last of its key") != differs {
				t.Errorf("want a difference: %t; found %+v", differs, r)
			}
		})
	}
}

func TestFetchHidesErasedRecords(t *testing.T) {
	listed := []metadata.ErasedPartition{{Partition: testID, Offsets: someErased.Pack()}}
	whole, clean := threes(t, erased.List{}, "v"), threes(t, someErased, "v")
	copied := metadata.Erasure{ID: 1, Partitions: listed, State: map[string]string{metadata.CopiedErasure: "x"}}
	own := metadata.Erasure{ID: 2, Partitions: listed}
	for name, tc := range map[string]struct {
		erasures []metadata.Erasure
		want     []record.Batch
	}{
		"complete":            {[]metadata.Erasure{{ID: 1, Completed: time.Unix(1, 0)}}, clean},
		"copied":              {[]metadata.Erasure{copied}, clean},
		"pending":             {[]metadata.Erasure{own}, whole},
		"copied and repeated": {[]metadata.Erasure{copied, own}, clean},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newCompared(t, config.Default().Topic, whole).parts[0]
			change := &pb.ErasuresChanged{Listed: []*pb.ErasedPartition{metadata.ErasedPartitionMessage(listed[0])}}
			for _, e := range tc.erasures {
				change.Copied = append(change.Copied, metadata.ErasureMessage(&e))
			}
			learn(change, p)
			// The second read has the erased record only before its start.
			for _, r := range []struct{ from, to kafka.Offset }{{0, 30}, {8, 9}, {12, 30}} {
				slice, err := p.disk.Read(r.from, 1<<20, r.to, true)
				if err != nil {
					t.Fatal(err)
				}
				res := FetchResult{Records: Records{slice: slice}, Next: slice.Next}
				err = p.hideErased(&res)
				got, _ := res.Records.AppendTo(nil)
				copied := res.Records.Bytes() != nil
				res.Records.Release()
				want := slices.Concat(tc.want[r.from/3 : r.to/3]...)
				if err != nil || !bytes.Equal(got, want) || copied != (r.from < 12) {
					t.Errorf("%s, %v: %d bytes, want %d; copied: %v; %v", name, r, len(got), len(want), copied, err)
				}
			}
		})
	}
}
