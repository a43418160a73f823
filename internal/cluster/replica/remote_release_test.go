package replica

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/storage/log"
)

// oneObject is a bucket with one object, which takes two attempts to download.
type oneObject struct {
	Remote // methods that no test uses panic
	object RemoteObject
	err    error
	asked  int
}

func (r *oneObject) Object(RemoteLog, kafka.Offset, bool) (RemoteObject, error) {
	if r.asked++; r.asked == 1 {
		return RemoteObject{}, ErrPending
	}
	return r.object, r.err
}

func (r *oneObject) Stored(_ RemoteLog, _, to kafka.Offset, _ bool) (kafka.Offset, error) {
	return to, nil
}

// TestSegmentsStayUnlessBucketHasThem: neither a leader nor a follower deletes records of which the
// bucket lacks a batch, an aborted transaction or the manifest.
func TestSegmentsStayUnlessBucketHasThem(t *testing.T) {
	reports := map[string]string{"nothing": "", "batch": "bytes of the offsets 0 to 299", "abort": "was aborted", "manifest": "no such manifest"}
	for lacks, want := range reports {
		synctest.Test(t, func(t *testing.T) {
			topic := smallSegments()
			topic.RetentionBytes = 1
			history := transactionsOf(rand.New(rand.NewPCG(1, 1)), 300)
			c := newCompared(t, topic, history, history)
			for i, p := range c.parts {
				l, _ := c.disks[i].Log()
				o := RemoteObject{End: 300, Bytes: int64(len(slices.Concat(history...))), Epochs: l.EpochsIn(0, 300)}
				o.Aborted, _ = l.AbortedTransactions(0, 300)
				var err error
				switch lacks {
				case "manifest":
					err = errors.New("no such manifest")
				case "batch":
					o.Bytes -= int64(len(history[7]))
				case "abort":
					o.Aborted = o.Aborted[1:]
				}
				p.node.remote = &oneObject{object: o, err: err}
				p.tier.Store(&metadata.Tier{End: 300})
				c.disks[i].SetTier(0, 300)
				c.disks[i].SetHighWatermark(300)
				_ = p.FollowerWatermark(9, 300, 100) // the leader refuses it
				for range 3 {
					c.stores[i].ApplyRetention()
					c.jobs(i)
					p.checkRelease(p.node.clock.Now().Add(time.Minute))
				}
				if missing := p.Audit().Missing; (c.disks[i].LogStart() > 0) != (want == "") || !strings.Contains(missing, want) || want == "" && missing != "" {
					t.Errorf("without %s, replica %d starts at %d, and reports %q", lacks, i, c.disks[i].LogStart(), missing)
				}
			}
		})
	}
}

// TestOldObjectOfCompactedTopic: the uploader may have compacted further than this replica, and
// earlier releases did not record that. A cluster that never ran them has no such excuse.
func TestOldObjectOfCompactedTopic(t *testing.T) {
	for level, want := range map[compat.Level]kafka.Offset{compat.CompactionHistory.Level - 1: 200, compat.CompactionHistory.Level: 100} {
		synctest.Test(t, func(t *testing.T) {
			c := newCompared(t, smallSegments(), nil)
			c.extend(0, &log.CompactedRange{Next: 200, Deletes: 100, Batches: slices.Concat(updates(0, 200)...)})
			p := c.parts[0]
			formed := &pb.Record{Kind: &pb.Record_ClusterFormed{ClusterFormed: &pb.ClusterFormed{Level: int32(level)}}}
			p.node.metadata.(*testMetadata).image, _ = metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{formed}})
			p.node.remote = &oneObject{asked: 1, object: RemoteObject{Start: 100, End: 200, Bytes: 1}}
			p.tier.Store(&metadata.Tier{Start: 100, End: 200})
			if got := p.inBucket(200); got != want {
				t.Errorf("formed at level %d: deletes below %d, and reports %q", level, got, p.bucketLacks())
			}
		})
	}
}

// TestCompactionExcusesOnlyEarlierObjects: an object may be smaller than the local records if the
// replica or the uploader has compacted its offsets, but not because of a compaction before them.
func TestCompactionExcusesOnlyEarlierObjects(t *testing.T) {
	for _, tc := range []struct{ own, uploader kafka.Offset }{{100, 0}, {200, 0}, {0, 100}, {0, 200}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCompared(t, smallSegments(), nil)
			c.extend(0, &log.CompactedRange{Next: 200, Compacted: tc.own, Batches: slices.Concat(updates(0, 200)...)})
			p := c.parts[0]
			p.node.remote = &oneObject{asked: 1, object: RemoteObject{Start: 100, End: 200, Bytes: 1, Compacted: tc.uploader}}
			p.tier.Store(&metadata.Tier{Start: 100, End: 200})
			if got := p.inBucket(200); got != max(tc.own, tc.uploader) {
				t.Errorf("%+v: deletes below %d, and reports %q", tc, got, p.bucketLacks())
			}
		})
	}
}

// TestDamagedLeaderKeepsItsStart: its followers would delete the copies that repair it. The only
// replica of a partition has no reason to wait.
func TestDamagedLeaderKeepsItsStart(t *testing.T) {
	for replicas := 1; replicas <= 2; replicas++ {
		synctest.Test(t, func(t *testing.T) {
			topic := smallSegments()
			topic.RetentionBytes = 1
			history := historyOf(rand.New(rand.NewPCG(1, 1)), 300)
			c := newCompared(t, topic, slices.Repeat([][]record.Batch{history}, replicas)...)
			if err := c.stores[0].Checkpoint(); err != nil {
				t.Fatal(err)
			}
			c.flip(0, 1, 100)
			c.scrub(0)
			c.disks[0].SetHighWatermark(c.disks[0].LogEnd())
			if c.stores[0].ApplyRetention(); (c.disks[0].LogStart() == 0) != (replicas == 2) {
				t.Errorf("the damaged leader of %d replicas starts at %d", replicas, c.disks[0].LogStart())
			}
			c.jobs(0)
			if c.stores[0].ApplyRetention(); c.disks[0].LogStart() == 0 {
				t.Errorf("%d replicas: nothing is deleted after the repair", replicas)
			}
		})
	}
}
