package nodes

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

// The last pack of a cluster has the marker of a committed transaction in one partition, but not in
// the other one, and the records of a transaction that was never decided. The cluster that replaces
// it commits the first one in both partitions, and aborts the second one.
//
// The pack has no states of transactions. So with one epoch, nothing says that the marker in one
// partition belongs to the open transaction in the other: that is aborted, and the report warns.
func TestPromotionEndsTransactions(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		r := newRegions(t)
		r.create("pairs", tiered())
		id := r.a.Image().Topic("pairs").ID
		write := func(name string, values ...string) {
			client := r.a.Client(t, kgo.TransactionalID(name), kgo.RecordPartitioner(kgo.ManualPartitioner()))
			for _, value := range values {
				if err := client.BeginTransaction(); err != nil {
					t.Fatal(err)
				}
				for p := range int32(2) {
					if err := client.ProduceSync(r.ctx, &kgo.Record{Topic: "pairs", Partition: p, Value: []byte(value)}).FirstErr(); err != nil {
						t.Fatal(err)
					}
				}
				if value == "open" {
					return
				}
				if err := client.EndTransaction(r.ctx, kgo.TryCommit); err != nil {
					t.Fatal(err)
				}
			}
		}
		write("decided", "1", "2")
		var ends [2]kafka.Offset
		partition := func(p int32) (kafka.TopicPartition, kafka.Offset) {
			at := kafka.TopicPartition{Topic: id, Partition: p}
			local, err := r.a.Replicas.Partition(at)
			if err != nil {
				t.Fatal(err)
			}
			return at, local.HighWatermark()
		}
		testkit.Eventually(t, "all markers", func() bool {
			_, ends[0] = partition(0)
			_, ends[1] = partition(1)
			return ends[0] == 4 && ends[1] == 4
		})
		write("undecided", "open")
		r.follow()
		testkit.Eventually(t, "the topic in the second cluster", func() bool { return r.b.Image().Topic("pairs") != nil })

		// Partition 0 without the open transaction's record, partition 1 without the last marker:
		// so its log ends with a record of transaction 2.
		var w format.PackWriter
		var claims []format.PackEnd
		for p, end := range []kafka.Offset{5, 3} {
			at, high := partition(int32(p))
			local, err := r.a.Replicas.Partition(at)
			if err != nil {
				t.Fatal(err)
			}
			log, err := local.Log()
			if err != nil {
				t.Fatal(err)
			}
			_, epoch, _ := local.Leader()
			if next, err := w.Add(log, at, epoch, 0, end, 1<<20); err != nil || next != end {
				t.Fatalf("partition %d: pack up to offset %d, %v", p, next, err)
			}
			claims = append(claims, format.PackEnd{Partition: at, LeaderEpoch: epoch, End: end, HighWatermark: high})
		}
		cluster, now := r.a.Image().ClusterID(), time.Now().UnixMilli()
		content, err := w.Finish(cluster, 1, now, claims)
		if err != nil {
			t.Fatal(err)
		}
		r.a.Stop(t) // its publisher would delete the pack
		if err := r.b.Bucket.Create(r.ctx, format.PackKey(cluster, cluster, 1, now), bytes.NewReader(content), int64(len(content))); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the records", func() bool {
			status, err := r.b.Mirror.Status(r.ctx)
			return err == nil && len(status.Behinds) == 2 && status.Behinds[0].End == 5 && status.Behinds[1].End == 3
		})
		if stable, err := r.admB.ListCommittedOffsets(r.ctx, "pairs"); err != nil || offsetsOf(stable) != "4 2" {
			t.Errorf("before the promotion, consumers of committed records read up to %s, %v", offsetsOf(stable), err)
		}
		r.promote()
		r.a = nodetest.StartNode(t, r.a.Config, nodetest.Disk(t))
		if stable, err := r.admB.ListCommittedOffsets(r.ctx, "pairs"); err != nil || offsetsOf(stable) != "6 4" {
			t.Errorf("after the promotion, consumers of committed records read up to %s, %v", offsetsOf(stable), err)
		}
		for p, end := range []int64{6, 4} {
			client := r.b.Client(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"pairs": {int32(p): kgo.NewOffset().AtStart()}}),
				kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
			var values []string
			for next := int64(0); next < end; {
				client.PollFetches(r.ctx).EachRecord(func(rec *kgo.Record) {
					if next = rec.Offset + 1; !rec.Attrs.IsControl() {
						values = append(values, string(rec.Value))
					}
				})
				if err := r.ctx.Err(); err != nil {
					t.Fatalf("partition %d has %q: %v", p, values, err)
				}
			}
			want := []string{"1", "2"}
			if p == 1 && nodetest.Producers(t) == txntest.OneEpoch {
				want = want[:1]
			}
			if !slices.Equal(values, want) {
				t.Errorf("partition %d has the committed records %q, want %q", p, values, want)
			}
		}
		result, _, err := restore.Takeover(r.ctx, r.b.Bucket, cluster, r.b.Image().ClusterID())
		if err != nil || !strings.Contains(fmt.Sprint(result.Notes), "only some of their partitions") {
			t.Errorf("the report is %+v, %v", result, err)
		}
	})
}

func offsetsOf(l kadm.ListedOffsets) string {
	first, _ := l.Lookup("pairs", 0)
	second, _ := l.Lookup("pairs", 1)
	return fmt.Sprint(first.Offset, second.Offset)
}

// The last pack has a transaction without its marker, which is only in the tier. The cluster that
// replaces the other one continues at the end of the tier, and does not abort the transaction.
func TestPromotionContinuesAfterTier(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		r := newRegions(t)
		r.create("orders", tiered())
		at := kafka.TopicPartition{Topic: r.a.Image().Topic("orders").ID}
		client := r.a.Client(t, kgo.TransactionalID("writer"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		r.produce(client, "orders", 0, 0, 1)
		r.follow()
		testkit.Eventually(t, "the topic in the second cluster", func() bool { return r.b.Image().Topic("orders") != nil })
		local, err := r.a.Replicas.Partition(at)
		if err != nil {
			t.Fatal(err)
		}
		log, err := local.Log()
		if err != nil {
			t.Fatal(err)
		}
		var w format.PackWriter
		_, epoch, _ := local.Leader()
		if next, err := w.Add(log, at, epoch, 0, 1, 1<<20); err != nil || next != 1 {
			t.Fatalf("pack up to offset %d, %v", next, err)
		}
		cluster, now := r.a.Image().ClusterID(), time.Now().UnixMilli()
		content, err := w.Finish(cluster, 1, now, []format.PackEnd{{Partition: at, LeaderEpoch: epoch, End: 1, HighWatermark: 1}})
		if err != nil {
			t.Fatal(err)
		}
		if err := r.b.Bucket.Create(r.ctx, format.PackKey(cluster, cluster, 1, now), bytes.NewReader(content), int64(len(content))); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the record", func() bool {
			status, err := r.b.Mirror.Status(r.ctx)
			return err == nil && len(status.Behinds) == 2 && status.Behinds[0].End == 1
		})
		if err := client.EndTransaction(r.ctx, kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the marker", func() bool { return local.HighWatermark() == 2 })
		if err := r.a.Uploads.FlushTopic(r.ctx, r.a.Image().Topic("orders")); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the tier in the second cluster", func() bool { tier := r.b.Image().Partition(at).Tier; return tier != nil && tier.End == 2 })
		r.promote()
		ctx, cancel := context.WithTimeout(r.ctx, 20*time.Second)
		defer cancel()
		reader := r.b.Client(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().AtStart()}}), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		if fetches := reader.PollFetches(ctx); fetches.NumRecords() != 1 {
			t.Errorf("%d committed records after the promotion, want 1: %v", fetches.NumRecords(), fetches.Err())
		}
	})
}
