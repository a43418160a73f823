package nodes

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// batches are the records of a log from an offset on, one in each batch.
type batches struct {
	from   kafka.Offset
	epoch  kafka.LeaderEpoch
	values []string
}

func (b batches) ReadCopy(dst []byte, from kafka.Offset, _ int, limit kafka.Offset, _ bool) ([]byte, kafka.Offset, error) {
	for ; from < limit; from++ {
		one := record.NewBuilder()
		one.BaseOffset, one.LeaderEpoch = from, b.epoch
		one.Add(1, nil, []byte(b.values[from-b.from]))
		dst = append(dst, one.Build()...)
	}
	return dst, from, nil
}

// publish writes a pack of a node with records of one partition.
func (r *regions) publish(cluster string, node kafka.BrokerID, millis int64, at kafka.TopicPartition, log batches) {
	r.t.Helper()
	var w format.PackWriter
	end := log.from + kafka.Offset(len(log.values))
	if _, err := w.Add(log, at, log.epoch, log.from, end, 1<<20); err != nil {
		r.t.Fatal(err)
	}
	content, err := w.Finish(cluster, node, millis, []format.PackEnd{{Partition: at, LeaderEpoch: log.epoch, Start: log.from, End: end, HighWatermark: end}})
	if err != nil {
		r.t.Fatal(err)
	}
	if err := r.b.Bucket.Create(r.ctx, format.PackKey(cluster, cluster, node, millis), bytes.NewReader(content), int64(len(content))); err != nil {
		r.t.Fatal(err)
	}
}

// state reports whether the first partition in the second cluster has an end, and differs from that
// of the first one.
func (r *regions) state(end kafka.Offset, differs bool) func() bool {
	return func() bool {
		status, err := r.b.Mirror.Status(r.ctx)
		return err == nil && len(status.Behinds) == 2 && status.Behinds[0].End == end && status.Behinds[0].Differs == differs
	}
}

// The followed cluster loses records that the second one has, and writes others at their offsets.
// The partition stops, until an operator decides to continue without them.
func TestDiscard(t *testing.T) {
	t.Parallel()
	for _, anew := range [][]string{{"3"}, {"3", "4"}, {"3", "4", "5"}} { // in place of two lost records
		nodetest.Sub(t, fmt.Sprint(len(anew)), func(t *testing.T) { testDiscard(t, anew) })
	}
}

func testDiscard(t *testing.T, anew []string) {
	end := int64(3 + len(anew))
	r := newRegions(t)
	r.create("orders", tiered())
	r.follow()
	testkit.Eventually(t, "the topic in the second cluster", func() bool { return r.b.Image().Topic("orders") != nil })
	r.a.Stop(t) // its publisher would delete the packs
	at, cluster := kafka.TopicPartition{Topic: r.a.Image().Topic("orders").ID}, r.a.Image().ClusterID()
	publish := func(millis int64, log batches) { r.publish(cluster, 1, millis, at, log) }
	now := time.Now().UnixMilli()
	publish(now, batches{0, 1, []string{"0", "1", "2", "lost", "lost"}})
	state := r.state
	testkit.Eventually(t, "the records", state(5, false))
	publish(now+1, batches{3, 2, anew})
	testkit.Eventually(t, "the difference", state(5, true))
	n := r.b.Mirror.Local()
	if applied, _ := n.AppliedUntil(); applied > now {
		t.Errorf("the records published after %d count as present", now)
	}
	if err := alterCluster(r.ctx, r.admB, metadata.DiscardsKey, "true"); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the records of the followed cluster", state(kafka.Offset(end), false))
	testkit.Eventually(t, "the end of the removal", func() bool { return !r.b.Image().Discards() })
	client := r.b.Client(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().AtStart()}}))
	for next := int64(0); next < end; {
		client.PollFetches(r.ctx).EachRecord(func(rec *kgo.Record) {
			if rec.Offset != next || string(rec.Value) != fmt.Sprint(next) {
				t.Fatalf("offset %d has %q, want %d", rec.Offset, rec.Value, next)
			}
			next++
		})
		if r.ctx.Err() != nil {
			t.Fatal(r.ctx.Err())
		}
	}
	r.a = nodetest.StartNode(t, r.a.Config, nodetest.Disk(t))
}

// The records that the followed cluster has written in place of lost ones are in the tier, and
// their packs are deleted. That of the lost leader still exists.
func TestDifferenceInTier(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t)
		r.create("orders", tiered())
		at, cluster := kafka.TopicPartition{Topic: r.a.Image().Topic("orders").ID}, r.a.Image().ClusterID()
		write := func(from, to int) kafka.LeaderEpoch {
			r.produce(r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())), "orders", 0, from, to)
			return r.a.Image().Partition(at).LeaderEpoch
		}
		before := write(0, 3)
		r.follow()
		testkit.Eventually(t, "the topic in the second cluster", func() bool { return r.b.Image().Topic("orders") != nil })
		now := time.Now().UnixMilli()
		r.publish(cluster, 7, now, at, batches{0, before, []string{"0", "1", "2", "lost", "lost"}})
		testkit.Eventually(t, "the records", r.state(5, false))
		r.a.Stop(t)
		r.a = nodetest.StartNode(t, r.a.Config, nodetest.Disk(t))
		after := write(3, 5)
		if after <= before {
			t.Fatalf("leader epoch %d follows %d", after, before)
		}
		if err := r.a.Uploads.FlushTopic(r.ctx, r.a.Image().Topic("orders")); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the tier in the second cluster", func() bool {
			p, err := r.b.Replicas.Partition(at) // it gets the tier after the image
			return err == nil && !p.Tier().Empty() && p.Tier().End == 5
		})
		r.publish(cluster, 8, now+1, at, batches{5, after, []string{"5", "6"}})
		testkit.Eventually(t, "the difference", func() bool {
			if r.state(7, false)() {
				t.Fatal("the records after the difference were appended")
			}
			return r.state(5, true)()
		})
	})
}
