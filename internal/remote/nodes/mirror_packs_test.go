package nodes

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// writer writes numbered values to the partitions of a topic until it is stopped, and notes what
// was acknowledged.
type writer struct {
	mu      sync.Mutex
	ends    map[int32]int64
	stopped chan struct{}
	done    sync.WaitGroup
}

func writeSteadily(ctx context.Context, client *kgo.Client, topic string, partitions int32) *writer {
	w := &writer{ends: map[int32]int64{}, stopped: make(chan struct{})}
	w.done.Go(func() {
		for i := 0; ; i++ {
			for p := range partitions {
				client.Produce(ctx, &kgo.Record{Topic: topic, Partition: p, Value: valueOf(i)}, func(r *kgo.Record, err error) {
					w.mu.Lock()
					defer w.mu.Unlock()
					if err == nil {
						w.ends[r.Partition] = max(w.ends[r.Partition], r.Offset+1)
					}
				})
			}
			select {
			case <-w.stopped:
				return
			case <-time.After(5 * time.Millisecond):
			}
		}
	})
	return w
}

func (w *writer) acked() map[int32]int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	ends := map[int32]int64{}
	for p, end := range w.ends {
		ends[p] = end
	}
	return ends
}

// A cluster follows the packs of another one through restarts of both, uploads and deletions. After
// its promotion it has all records that were acknowledged before the lag that it showed, and the
// other cluster accepts no more.
func TestFollowPacks(t *testing.T) {
	t.Parallel()
	for seed := range testkit.Seeds(t, 2, 1) {
		nodetest.Sub(t, fmt.Sprint(seed), func(t *testing.T) { followPacks(t, seed) })
	}
}

func followPacks(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 1))
	r := newRegions(t, "region.publish.interval.ms=1000")
	r.create("orders", tiered())
	producer := r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	load := writeSteadily(r.ctx, producer, "orders", 2)
	r.follow()
	followed := func(since time.Time) bool {
		status, err := r.b.Mirror.Status(r.ctx)
		return err == nil && status.Applied > since.UnixMilli()
	}
	testkit.Eventually(t, "the first packs", func() bool { return followed(time.Now().Add(-10 * time.Second)) })
	deleted := int64(0)
	for range 4 {
		switch action := rng.IntN(3); action {
		case 0:
			t.Log("restart the second cluster")
			r.b.Stop(t)
			time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
			r.b = nodetest.StartNode(t, r.b.Config, nodetest.Disk(t))
			r.admB = kadm.NewClient(r.b.Client(t))
		case 1:
			t.Log("upload everything")
			if err := r.a.Uploads.FlushTopic(r.ctx, r.a.Image().Topic("orders")); err != nil {
				t.Fatal(err)
			}
		case 2:
			deleted = max(deleted, rng.Int64N(load.acked()[0]+1))
			t.Log("delete the records before offset", deleted)
			offsets := kadm.Offsets{}
			offsets.AddOffset("orders", 0, deleted, -1)
			if _, err := r.admA.DeleteRecords(r.ctx, offsets); err != nil {
				t.Fatal(err)
			}
		}
		at := time.Now()
		testkit.Eventually(t, "newer packs", func() bool { return followed(at) })
	}
	acked, at := load.acked(), time.Now()
	testkit.Eventually(t, "a pack with these records", func() bool { return followed(at) })
	r.promote()
	close(load.stopped)
	load.done.Wait()
	ends, err := r.admB.ListEndOffsets(r.ctx, "orders")
	if err != nil {
		t.Fatal(err)
	}
	starts, err := r.admB.ListStartOffsets(r.ctx, "orders")
	if err != nil {
		t.Fatal(err)
	}
	for p, want := range acked {
		end, _ := ends.Lookup("orders", p)
		start, _ := starts.Lookup("orders", p)
		if end.Offset < want || p == 0 && start.Offset != deleted || p == 1 && start.Offset != 0 {
			t.Errorf("partition %d has the offsets %d to %d after the promotion, want at least up to %d, and %d deleted", p, start.Offset, end.Offset, want, deleted)
		}
		r.consumeFrom(r.b, "orders", p, start.Offset, end.Offset)
	}
	testkit.Eventually(t, "the first cluster refuses records", func() bool {
		ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
		defer cancel()
		return producer.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("late")}).FirstErr() != nil
	})
	end, _ := ends.Lookup("orders", 1)
	record, err := r.b.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(r.ctx, &kgo.Record{Topic: "orders", Partition: 1, Value: []byte("new")}).First()
	if err != nil || record.Offset != end.Offset {
		t.Errorf("the next record: %v, %v, want offset %d", fmt.Sprint(record.Offset), err, end.Offset)
	}
}

// Records that were deleted after the last backup do not return with a promotion, whether they are
// in the tier or follow it.
func TestPromotionKeepsDeletions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t, "region.publish.interval.ms=1000")
		disk := vfstest.NewFault(nodetest.Disk(t), clock.System{})
		r.a.Stop(t)
		r.a = nodetest.StartNode(t, r.a.Config, disk)
		client := r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		r.admA = kadm.NewClient(client)
		r.create("orders", tiered())
		deleted := map[int32]int64{0: 4, 1: 15}
		for p := range deleted {
			r.produce(client, "orders", p, 0, 10)
		}
		if err := r.a.Uploads.FlushTopic(r.ctx, r.a.Image().Topic("orders")); err != nil {
			t.Fatal(err)
		}
		r.follow()
		testkit.Eventually(t, "the tiers are copied", func() bool {
			topic := r.b.Image().Topic("orders")
			return topic != nil && !topic.Partitions.At(0).Tier.Empty() && !topic.Partitions.At(1).Tier.Empty()
		})
		disk.Add(vfstest.Rule{Path: "/backups/", Op: vfstest.OpRename, Err: syscall.EIO})
		followed := func() {
			at := time.Now().UnixMilli()
			testkit.Eventually(t, "newer packs", func() bool { s, err := r.b.Mirror.Status(r.ctx); return err == nil && s.Applied > at })
		}
		offsets := kadm.Offsets{}
		for p, before := range deleted {
			r.produce(client, "orders", p, 10, 20)
			offsets.AddOffset("orders", p, before, -1)
		}
		followed()
		if resps, err := r.admA.DeleteRecords(r.ctx, offsets); err != nil || resps.Error() != nil {
			t.Fatal(err, resps)
		}
		followed()
		r.promote()
		for p, want := range deleted {
			r.consumeFrom(r.b, "orders", p, want, 20)
		}
		if err := r.b.Uploads.FlushTopic(r.ctx, r.b.Image().Topic("orders")); err != nil {
			t.Errorf("uploads do not continue: %v", err)
		}
	})
}

// A damaged pack stops neither the second cluster nor its promotion: it continues with the older
// ones, and names it in the result.
func TestDamagedPack(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t, "region.publish.interval.ms=1000")
		r.create("orders", tiered())
		client := r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		r.produce(client, "orders", 0, 0, 10)
		testkit.Eventually(t, "a pack with the records", func() bool { s := r.a.Publisher.Status(); return s.Packed > 0 && s.Bytes == 0 })
		created := r.a.Image().Offset()
		testkit.Eventually(t, "a backup with the topic", func() bool { return r.a.Backups.Saved() >= created })
		r.a.Stop(t)
		cluster, content := r.a.Image().ClusterID(), []byte(strings.Repeat("damaged ", 10))
		key := format.PackKey(cluster, cluster, 1, time.Now().Add(100*time.Millisecond).UnixMilli()) // after the packs of the stop
		if err := r.b.Bucket.Create(r.ctx, key, bytes.NewReader(content), int64(len(content))); err != nil {
			t.Fatal(err)
		}
		r.follow()
		testkit.Eventually(t, "the topic", func() bool { return r.b.Image().Topic("orders") != nil })
		r.promote()
		r.consume(r.b, "orders", 0, 10)
		overview, err := r.b.Restores.Overview(r.ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range overview.Clusters {
			if c.Directory == cluster && (c.Restored == nil || len(c.Restored.Failed) != 1 || !strings.Contains(c.Restored.Failed[0], key)) {
				t.Errorf("the result of the promotion does not name the damaged pack %s: %+v", key, c.Restored)
			}
		}
		r.a = nodetest.StartNode(t, r.a.Config, nodetest.Disk(t))
	})
}

// The lag in bytes is the size of the published records that the second cluster lacks.
func TestLagBytes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t, "region.publish.interval.ms=1000")
		r.create("orders", tiered())
		r.produce(r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())), "orders", 0, 0, 1)
		created, cluster := r.a.Image().Offset(), r.a.Image().ClusterID()
		testkit.Eventually(t, "a backup with the topic", func() bool { return r.a.Backups.Saved() >= created })
		orders := r.a.Image().Topic("orders").TopicPartition(0)
		var key string
		var entry format.PackEntry
		testkit.Eventually(t, "a pack with the record", func() bool {
			objects, _ := format.ListPacks(r.ctx, r.a.Bucket, cluster, cluster)
			for _, o := range objects {
				if pack, err := format.OpenPack(bucket.NewReader(r.ctx, r.a.Bucket, o.Key), o.Size); err == nil {
					if i := slices.IndexFunc(pack.Entries, func(e format.PackEntry) bool { return e.Partition == orders }); i >= 0 {
						key, entry = o.Key, pack.Entries[i]
					}
				}
			}
			return key != ""
		})
		flip := func() { // the second cluster cannot append the record while it is damaged
			overwrite(t, filepath.Join(strings.TrimPrefix(r.a.Bucket.Name(), "file://"), key), entry.Position, func(b byte) byte { return ^b })
		}
		await := func(lag int64) {
			t.Helper()
			testkit.Eventually(t, fmt.Sprintf("a lag of %d bytes", lag), func() bool {
				status, err := r.b.Mirror.Status(r.ctx)
				_, metrics := r.b.Get(t, "/metrics")
				return err == nil && status.Behind == lag && strings.Contains(metrics, fmt.Sprintf("\nchronik_region_lag_bytes %d\n", lag))
			})
		}
		flip()
		r.follow()
		await(entry.Length)
		flip()
		await(0)
		r.consume(r.b, "orders", 0, 1)

		// It also shows what is being copied.
		held := make(chan struct{})
		release := sync.OnceFunc(func() { close(held) })
		defer release()
		r.diskB.Add(vfstest.Rule{Path: orders.String(), Op: vfstest.OpWrite, Hook: func(vfstest.Operation, string) { <-held }})
		r.produce(r.a.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())), "orders", 0, 1, 2)
		testkit.Eventually(t, "a lag while the record is written", func() bool { return r.b.Mirror.Local().Behind > 0 })
		release()
		await(0)
	})
}
