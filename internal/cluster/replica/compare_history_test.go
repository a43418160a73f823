package replica

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/storage/log"
	"chronik/internal/testing/testkit"
)

// updates returns batches of one record for the offsets [from, to), with five keys.
func updates(from, to kafka.Offset) (all []record.Batch) {
	for i := from; i < to; i++ {
		b := record.NewBuilder()
		b.BaseOffset, b.LeaderEpoch = i, 9
		b.Add(1000, fmt.Append(nil, i%5), []byte("v"))
		all = append(all, b.Build())
	}
	return all
}

func compactedTopic() config.Topic {
	topic := smallSegments()
	topic.CleanupPolicy = config.CleanupPolicy{Compact: true}
	return topic
}

// runCleaner runs a replica's cleaner.
func (c *compared) runCleaner(replica int) {
	c.t.Helper()
	c.stores[replica].FollowLevel(c.parts[replica].node.metadata.Image().Level)
	c.disks[replica].SetHighWatermark(c.disks[replica].LogEnd())
	before := len(c.content(replica))
	if c.stores[replica].Clean(); len(c.content(replica)) == before {
		c.t.Fatalf("replica %d is not compacted", replica)
	}
}

func (c *compared) configure(topic config.Topic) {
	for i, p := range c.parts {
		c.stores[i].Reconfigure(testID, topic)
		p.reconfigure(topic)
	}
}

// extend appends a range with gaps to a replica, and commits it.
func (c *compared) extend(replica int, r *log.CompactedRange) {
	c.t.Helper()
	d, p := c.disks[replica], c.parts[replica]
	if _, err := d.AppendCompacted(r); err != nil {
		c.t.Fatal(err)
	}
	testkit.Eventually(c.t, "records are durable", func() bool { return d.DurableEnd() == d.LogEnd() })
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.progress.highWatermark = d.LogEnd()
}

// TestCompactionOutlastsThePolicy: whichever replicas have compacted, none is damaged after a
// change to cleanup.policy=delete. A record that one of them loses afterwards is still found.
func TestCompactionOutlastsThePolicy(t *testing.T) {
	for cleaned := 1; cleaned < 1<<3; cleaned++ {
		synctest.Test(t, func(t *testing.T) {
			all := updates(0, 200)
			c := newCompared(t, compactedTopic(), all, all, all)
			c.raise(compat.Floor)
			for i := range 3 {
				if cleaned>>i&1 == 1 {
					c.runCleaner(i)
				}
			}
			c.configure(smallSegments())
			for _, r := range c.run() {
				if ids, _ := c.damaged(); len(ids) > 0 ||
					r.Difference+r.Unchecked+c.parts[0].Audit().Missing != "" || r.To != 200 {
					t.Fatalf("compacted %03b: damaged %v, %+v", cleaned, ids, c.parts[0].Audit())
				}
			}
			victim := cleaned % 3
			for i := range 3 {
				more := updates(200, 220)
				if i == victim {
					more = more[1:]
				}
				c.extend(i, &log.CompactedRange{From: 200, Next: 220, Batches: slices.Concat(more...)})
			}
			c.run()
			if ids, first := c.damaged(); !slices.Equal(ids, []kafka.BrokerID{kafka.BrokerID(victim + 1)}) ||
				first != 200 {
				t.Errorf("compacted %03b: broker %d lost offset 200, but damaged are %v from %d on", cleaned,
					victim+1, ids, first)
			}
		})
	}
}

// A batch that deduplication has shortened excuses no loss, even in a topic that was once
// compacted.
func TestShortenedBatchExcusesNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := updates(0, 200)
		c := newCompared(t, compactedTopic(), all, all, all)
		c.raise(compat.Floor)
		c.runCleaner(0)
		topic := smallSegments()
		topic.Dedup.Used = true
		c.configure(topic)
		b := record.NewBuilder()
		b.BaseOffset, b.LeaderEpoch = 200, 9
		for range 3 {
			b.Add(1000, []byte("k"), []byte("v"))
		}
		shortened, err := codecs.Shorten(b.Build(), 0, func(i int32) bool { return i == 1 })
		if err != nil {
			t.Fatal(err)
		}
		for i, next := range []kafka.Offset{203, 203, 204} {
			batches := slices.Concat(shortened, slices.Concat(updates(next, 220)...))
			c.extend(i, &log.CompactedRange{From: 200, Next: 220, Batches: batches})
		}
		results := c.run()
		if ids, first := c.damaged(); !slices.Equal(ids, []kafka.BrokerID{3}) || first != 203 {
			t.Errorf("broker 3 lost offset 203, but damaged are %v from %d on: %+v", ids, first, results)
		}
	})
}

// TestLostKeyOfOnceCompactedTopic: compaction does not excuse the loss of a key's last value.
func TestLostKeyOfOnceCompactedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompared(t, smallSegments(), nil, nil)
		c.raise(compat.CompactionHistory.Level)
		c.extend(0, &log.CompactedRange{Next: 20, Batches: slices.Concat(updates(0, 20)...)})
		c.extend(1, &log.CompactedRange{Next: 20, Compacted: 20, Batches: slices.Concat(updates(16, 20)...)})
		if r := c.run()[0]; !strings.Contains(r.Difference, "offset 15 is the last of its key on broker 1, but broker 2 lacks it") {
			t.Errorf("%+v", r)
		}
	})
}

// TestCopiesInheritCompaction: a replica that copies a compacted log knows why it has gaps, also
// after a power loss.
func TestCopiesInheritCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompared(t, compactedTopic(), updates(0, 200), nil)
		c.raise(compat.Floor)
		c.runCleaner(0)
		c.configure(smallSegments())
		s := c.parts[0].Follow(FollowRequest{Follower: 2, LeaderEpoch: 9, LastEpoch: kafka.NoLeaderEpoch}).Session
		for from := kafka.Offset(0); from < 200; from = c.disks[1].LogEnd() {
			r, err := s.Read(nil, from, 500)
			if err != nil {
				t.Fatal(err)
			}
			c.extend(1, &log.CompactedRange{From: from, Next: r.Next, Epochs: r.Epochs, Compacted: r.Compacted,
				Batches: r.Records})
		}
		source, _ := c.disks[0].Log()
		want := source.EverCompactedBelow()
		c.files[1] = c.files[1].PowerLoss(rand.New(rand.NewPCG(1, 1)))
		for _, from := range []string{"the WAL", "its file"} {
			c.reopen(1, func() {})
			if l, err := c.disks[1].Log(); err != nil || l.EverCompactedBelow() != want {
				t.Fatalf("from %s: compacted below %d, want %d; %v", from, l.EverCompactedBelow(), want, err)
			}
		}
	})
}

// TestGapsWaitForAllReplicas: broker 2 has copied the gaps of broker 3, but not their reason. They
// are not filled while broker 3 is down or out of sync. A real loss is repaired once it answers.
func TestGapsWaitForAllReplicas(t *testing.T) {
	for _, compacted := range []kafka.Offset{0, 20} {
		synctest.Test(t, func(t *testing.T) {
			c := newCompared(t, smallSegments(), nil, nil, nil)
			c.raise(compat.CompactionHistory.Level)
			c.extend(0, &log.CompactedRange{Next: 20, Batches: slices.Concat(updates(0, 20)...)})
			c.extend(1, &log.CompactedRange{Next: 20, Batches: slices.Concat(updates(15, 20)...)})
			c.extend(2, &log.CompactedRange{Next: 20, Compacted: compacted, Batches: slices.Concat(updates(15, 20)...)})
			c.down[3] = true
			for _, isr := range [][]kafka.BrokerID{{1, 2, 3}, {1, 2}} {
				apply(t, c.parts[0], &metadata.Partition{Replicas: []kafka.BrokerID{1, 2, 3}, ISR: isr, Leader: 1, LeaderEpoch: 9, PartitionEpoch: kafka.PartitionEpoch(5 - len(isr))})
				r := c.run()[0]
				if ids, _ := c.damaged(); len(ids) > 0 || !strings.Contains(r.Difference, "once broker 3 confirms") || c.parts[0].audited().again.IsZero() {
					t.Fatalf("in sync %v: damaged %v, %+v", isr, ids, r)
				}
			}
			c.down[3] = false
			found := c.run()
			if ids, _ := c.damaged(); (len(ids) > 0) != (compacted == 0) || (found[0].Difference != "") != (compacted == 0) || found[1].Unchecked != "it is not in sync" {
				t.Errorf("compacted below %d: damaged %v, %+v", compacted, ids, found)
			}
		})
	}
}

// TestNewClusterFillsGapsAtOnce: in a cluster that has always kept the history, each replica knows
// the reason of its own gaps, so one that is down has nothing to add.
func TestNewClusterFillsGapsAtOnce(t *testing.T) {
	for _, compacted := range []kafka.Offset{0, 20} {
		synctest.Test(t, func(t *testing.T) {
			c := newCompared(t, smallSegments(), nil, nil, nil)
			formed := &pb.ClusterFormed{Level: int32(compat.CompactionHistory.Level)}
			img, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_ClusterFormed{ClusterFormed: formed}}}})
			for _, p := range c.parts {
				p.node.metadata.(*testMetadata).image = img
			}
			c.extend(0, &log.CompactedRange{Next: 20, Batches: slices.Concat(updates(0, 20)...)})
			c.extend(1, &log.CompactedRange{Next: 20, Compacted: compacted, Batches: slices.Concat(updates(15, 20)...)})
			c.down[3] = true
			found := c.run()
			if ids, _ := c.damaged(); slices.Equal(ids, []kafka.BrokerID{2}) != (compacted == 0) || (found[0].Difference != "") != (compacted == 0) {
				t.Errorf("compacted below %d: damaged %v, %+v", compacted, ids, found)
			}
		})
	}
}

// TestRepairInheritsCompaction: broker 2 has only copied a compacted log, and the policy is delete
// by now. Broker 1 takes its gaps, together with their reason.
func TestRepairInheritsCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompared(t, smallSegments(), dense(0, 200), dense(0, 70))
		c.raise(compat.CompactionHistory.Level)
		c.extend(1, &log.CompactedRange{From: 70, Next: 200, Compacted: 90, Batches: slices.Concat(dense(90, 200)...)})
		c.reopen(0, func() {
			second := c.segment(0, 1)
			c.remove(0, func(name string) bool { return name == second })
		})
		c.repair(0)
		if l, err := c.disks[0].Log(); err != nil || len(c.disks[0].Damaged()) > 0 || l.EverCompactedBelow() != 90 {
			t.Errorf("damaged %v, compacted below %d, %v\n%s", c.disks[0].Damaged(), l.EverCompactedBelow(), err, &c.lines)
		}
	})
}

// TestTruncationOfInheritedCompaction: the records that a truncation removes may have replaced
// values that the log's source had removed.
func TestTruncationOfInheritedCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompared(t, smallSegments(), nil, nil)
		c.raise(compat.CompactionHistory.Level)
		c.extend(1, &log.CompactedRange{Next: 30, Compacted: 20, Batches: slices.Concat(updates(15, 30)...)})
		p := c.parts[1]
		apply(t, p, &metadata.Partition{Replicas: []kafka.BrokerID{1, 2}, ISR: []kafka.BrokerID{1}, Leader: 1, LeaderEpoch: 9, PartitionEpoch: 5})
		for to, want := range map[kafka.Offset]removalKind{17: reset, 20: truncate} {
			if v, err := p.weigh(removal{reason: byDivergence, to: to}); err != nil || v.kind != want {
				t.Errorf("a truncation to %d: %s, %v", to, v.text(), err)
			}
		}
	})
}

// TestSharedHoleAboveCompaction: an inherited compaction excuses only the gaps below its end.
func TestSharedHoleAboveCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompared(t, smallSegments(), nil)
		c.raise(compat.CompactionHistory.Level)
		c.extend(0, &log.CompactedRange{Next: 200, Compacted: 200, Batches: slices.Concat(updates(190, 200)...)})
		c.extend(0, &log.CompactedRange{From: 200, Next: 220, Batches: slices.Concat(updates(203, 220)...)})
		if c.run(); !strings.Contains(c.parts[0].Audit().Missing, "offsets 200 to 202") {
			t.Errorf("%+v", c.parts[0].Audit())
		}
	})
}

// TestOldCopyHasNoHole: a copy from an earlier release has inherited only the last removed
// tombstone, and compaction went further.
func TestOldCopyHasNoHole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompared(t, smallSegments(), nil)
		c.raise(compat.CompactionHistory.Level)
		c.extend(0, &log.CompactedRange{Next: 200, Deletes: 100, Batches: slices.Concat(updates(190, 200)...)})
		if c.run(); c.parts[0].Audit().Missing != "" {
			t.Errorf("%+v", c.parts[0].Audit())
		}
	})
}

// TestCompactedPartTakesFewRanges: each range costs a round trip to each follower.
func TestCompactedPartTakesFewRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 20 * compactedBatches
		c := newCompared(t, compactedTopic(), nil, nil)
		c.raise(compat.CompactionHistory.Level)
		for i := range 2 {
			c.extend(i, &log.CompactedRange{Next: n, Compacted: n, Batches: slices.Concat(updates(1, n)...)})
		}
		ranges := 0
		c.parts[0].compare(t.Context(), func(int64) error { ranges++; return nil })
		if r := c.parts[0].Audit().Compared[0]; ranges != 1 || r.To != n || r.Difference+r.Unchecked != "" {
			t.Errorf("%d ranges: %+v", ranges, r)
		}
	})
}

// TestChangedRecordAmongCompactedOnes: records at the same offset have the same key and value.
func TestChangedRecordAmongCompactedOnes(t *testing.T) {
	for _, other := range [][2][]byte{{[]byte("x"), []byte("v")}, {[]byte("2"), []byte("x")}, {[]byte("2"), nil}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCompared(t, compactedTopic(), nil, nil)
			c.raise(compat.CompactionHistory.Level)
			b := record.NewBuilder()
			b.BaseOffset, b.LeaderEpoch = 17, 9
			b.Add(1000, other[0], other[1])
			changed := updates(15, 20)
			changed[2] = b.Build()
			c.extend(0, &log.CompactedRange{Next: 20, Batches: slices.Concat(updates(0, 20)...)})
			c.extend(1, &log.CompactedRange{Next: 20, Compacted: 20, Batches: slices.Concat(changed...)})
			if r := c.run()[0]; !strings.Contains(r.Difference, "different records at offset 17") {
				t.Errorf("%q: %+v", other, r)
			}
		})
	}
}
