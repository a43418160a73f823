package replica

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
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
	topic := &pb.TopicCreated{Name: "orders", Id: testID.Topic[:]}
	listed := metadata.ErasedPartitionMessage(metadata.ErasedPartition{Partition: testID, Offsets: someErased.Pack()})
	img, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{
		{Kind: &pb.Record_TopicCreated{TopicCreated: topic}},
		{Kind: &pb.Record_ErasuresChanged{ErasuresChanged: &pb.ErasuresChanged{Listed: []*pb.ErasedPartition{listed}}}},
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
