package nodes

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/tier"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// The tests of erasures wait for hours, so their nodes do little meanwhile.
var slowly = []string{"log.cleaner.backoff.ms=15000", "log.retention.check.interval.ms=15000",
	"remote.log.manager.task.interval.ms=15000", fewShards}

const inTier, offDisk = "remote.storage.enable=true", "local.retention.ms=1"

func newErasing(t *testing.T, set ...string) *copying {
	return newCopying(t, nil, slices.Concat(slowly, []string{"http.admin.tokens=" + nodetest.TokenFile(t)}, set)...)
}

// fiveObjects creates a topic with the offsets 0 to 14, in an object for each three and each codec.
func (c *copying) fiveObjects(topic string, keys ...string) {
	c.create(topic, keys...)
	for from := 0; from < 15; from += 3 {
		c.customers(topic, from, from+3)
		c.flushTopic(topic)
		time.Sleep(3 * time.Second)
	}
}

func (c *copying) wantVerified() {
	c.t.Helper()
	v, err := c.Uploads.Verify(c.ctx, tier.VerifyOptions{Read: true, Enough: time.Hour})
	if err != nil || len(v.Findings) > 0 {
		c.t.Errorf("the verification has found %+v, %v", v, err)
	}
}

func TestErasureFromTier(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t)
		c.fiveObjects("orders", inTier, offDisk)
		time.Sleep(time.Minute)
		c.wantCustomers("orders", 0, 15) // this fills the cache
		before, _ := c.objects("orders")
		gone := []int{0, 4, 6, 7, 8, 11}
		if c.Partition(t, "orders").LocalStart() < 12 || len(c.holding(gone...)) != 4 {
			t.Fatalf("the records are in %v, or still on the disk", c.holding(gone...))
		}
		first, second := c.erase("orders", gone[:4]...), c.erase("orders", gone[4:]...)
		time.Sleep(4 * time.Minute)
		c.wantWaiting(first, "is not replaced and deleted yet")
		c.awaitErased(first, 5*time.Minute, gone[:4]...)
		c.awaitErased(second, time.Minute, gone...)
		c.wantCustomers("orders", 0, 15, gone...)
		after, _ := c.objects("orders")
		if len(after) != 5 || after[4] != before[4] || c.tier("orders").Generation != 4 {
			t.Errorf("each object with a record should be replaced once: %v, %v", after, c.tier("orders"))
		}
		c.wantVerified()
		c.replace().wantCustomers("orders", 0, 15, gone...)
	})
}

// Restores during and after an erasure, of a copy that has some of the records only in packs.
func TestErasureFromBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.enable=true")
		c.fiveObjects("orders", "segment.ms=86400000")
		c.customers("orders", 15, 18)
		c.awaitProtected()
		gone := []int{1, 16}
		id := c.erase("orders", gone...)
		c.must(c.Uploads.Saved(c.ctx))
		early := c.remains()
		time.Sleep(10 * time.Minute)
		c.wantWaiting(id, "packs of the backup")
		c.awaitErased(id, 80*time.Minute, gone...)
		c = c.replace()
		c.wantCustomers("orders", 0, 18, gone...)
		if !c.Image().Erasure(id).Complete() {
			t.Error("the restored cluster lacks the receipt")
		}
		c.Stop(t)

		c = early.start(t, slowly...)
		runRestore(c.ctx, t, c.Node, early.directory)
		c.wantCustomers("orders", 0, 18, gone...)
		c.awaitErased(id, 80*time.Minute, gone...)
		c.wantVerified()
	})
}

// A fork that ends before the erased record keeps its object alive too. Each fork gets objects of
// its own, and survives its source.
func TestErasureFromForks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t)
		c.create("orders", inTier, offDisk, "segment.ms=86400000")
		c.customers("orders", 0, 3)
		c.flushTopic("orders")
		c.customers("orders", 3, 5)
		time.Sleep(time.Second)
		at := time.Now().UnixMilli()
		time.Sleep(time.Second)
		c.customers("orders", 5, 8)
		c.flushTopic("orders")
		c.Change(t, "POST /v1/topics", fmt.Sprintf(`{"name": "short", "fork_of": "orders", "at": "%d"}`, at))
		c.Change(t, "POST /v1/topics", `{"name": "whole", "fork_of": "orders"}`)
		id := c.erase("orders", 6)
		c.Change(t, "POST /v1/topics", `{"name": "during", "fork_of": "whole"}`)
		c.awaitErased(id, 30*time.Minute, 6)
		c.Change(t, "POST /v1/topics", `{"name": "after", "fork_of": "orders"}`)
		c.drop("orders")
		time.Sleep(15 * time.Minute)
		c.wantCustomers("short", 0, 5)
		for _, fork := range []string{"whole", "during", "after"} {
			c.wantCustomers(fork, 0, 8, 6)
		}
		c.wantVerified()
	})
}

// An erasure in a fork leaves its source alone, so no listing shows what is left to do.
func TestErasureOnlyInFork(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.keep.ms=1200000")
		c.fiveObjects("orders", inTier, offDisk)
		c.Change(t, "POST /v1/topics", `{"name": "fork", "fork_of": "orders"}`)
		c.deleteBefore("fork", 3)
		id := c.erase("fork", 7)
		time.Sleep(10 * time.Minute)
		c.wantWaiting(id, "topic fork shares objects")
		c.undo("fork", "undone", time.Time{})
		c.wantCustomers("undone", 0, 15, c.stillServed("undone", 7)...)
		c.purge("undone")
		c.awaitErased(id, 20*time.Minute)
		c.wantCustomers("fork", 3, 15, 7)
		c.wantCustomers("orders", 0, 15)
	})
}

// stillServed returns the offsets that a topic no longer serves. An erased record is served until
// its copy is rewritten.
func (c *copying) stillServed(topic string, offsets ...int) (gone []int) {
	records := read(c.ctx, c.t, c.Node, topic)
	return slices.DeleteFunc(offsets, func(offset int) bool {
		return slices.ContainsFunc(records, func(r *kgo.Record) bool { return r.Offset == int64(offset) })
	})
}

// The search has not seen the records that were deleted before it. Later deletions do not count.
func TestErasureWaitsForUndo(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.keep.ms=1800000")
		c.fiveObjects("orders", inTier)
		c.create("deleted", inTier)
		c.customers("deleted", 100, 101)
		searched := []kafka.TopicID{c.Image().Topic("orders").ID, c.Image().Topic("deleted").ID}
		c.drop("deleted")
		c.deleteBefore("orders", 3)
		time.Sleep(time.Minute)
		id, listed := c.eraseSearched(searched, "orders", 10), c.erase("orders", 13)
		c.awaitErased(listed, 10*time.Minute, 13)
		c.wantWaiting(id, "chronik topic delete --purge "+searched[1].String())
		c.deleteBefore("orders", 7)
		c.purge(searched[1].String())
		time.Sleep(2 * time.Minute)
		c.wantWaiting(id, "deleted records of orders/0 can be restored")
		c.awaitErased(id, 24*time.Minute, 0, 10, 100)
		notes := c.Image().Erasure(id).Notes
		if c.tier("orders").Restorable == 0 || !hasNote(notes, "topic orders has deleted records") {
			t.Errorf("the tier is %+v, and the notes are %q", c.tier("orders"), notes)
		}
	})
}

// The backup of a compacted topic has a value that the log has lost, so that no search finds it.
func TestErasureWaitsForStaleCopy(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.enable=true", withoutUndo)
		c.fiveObjects("orders")
		c.create("state", "min.compaction.lag.ms=86400000", "min.cleanable.dirty.ratio=0.01")
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "state", Key: []byte("k"), Value: []byte(customer(100))},
			&kgo.Record{Topic: "state", Key: []byte("k"), Value: make([]byte, 100_000)})
		time.Sleep(time.Minute)
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "state", Key: []byte("last")})
		c.flushTopic("state")
		time.Sleep(25 * time.Minute) // the packs go
		c.alter("state", "min.compaction.lag.ms", "0")
		time.Sleep(time.Minute)
		id := c.eraseSearched([]kafka.TopicID{c.Image().Topic("state").ID}, "orders", 1)
		time.Sleep(10 * time.Minute)
		c.wantWaiting(id, "chronik tier flush state")
		c.awaitErased(id, 30*time.Minute, 1, 100)
	})
}

// stalling is a bucket in which the upload of a segment waits after its content was read.
type stalling struct {
	*buckettest.Mem
	delay atomic.Int64
}

func (b *stalling) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if !strings.HasSuffix(key, ".segment") {
		return b.Mem.Create(ctx, key, content, size)
	}
	all, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	clock.Sleep(ctx, clock.System{}, time.Duration(b.delay.Swap(0)))
	return bucket.Write(ctx, b.Mem, key, all)
}

func TestErasureWaitsForRunningUpload(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		b := &stalling{Mem: buckettest.NewMem(clock.System{}, 0)}
		n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), slices.Concat(copyingKeys, slowly)...), nodetest.Disk(t))
		n.Deps.Bucket = b
		c := copyingOn(t, b.Mem, n)
		c.create("orders", inTier)
		b.delay.Store(int64(10 * time.Minute))
		c.customers("orders", 0, 3)
		time.Sleep(time.Minute)
		id := c.erase("orders", 1)
		time.Sleep(8 * time.Minute)
		c.wantWaiting(id, "uploads that began before the erasure")
		c.awaitErased(id, 10*time.Minute, 1)
	})
}

// The standby is down throughout the erasure, and is promoted as soon as it is back.
func TestPromotionAppliesErasures(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.enable=true")
		c.fiveObjects("orders")
		standby := c.follower(slowly...)
		standby.wantCustomers("orders", 0, 15)
		standby.Stop(t)
		id := c.erase("orders", 4)
		c.awaitErased(id, 80*time.Minute, 4)
		c.Stop(t)
		time.Sleep(7 * 24 * time.Hour)
		standby = startCopying(t, c.bucket, standby.Config)
		standby.promote()
		if why := standby.Partition(t, "orders").Unerased(); why != "" || !standby.Image().HasErased() {
			t.Errorf("the promotion has not applied the list: %q", why)
		}
		standby.wantCustomers("orders", 0, 15, 4)
		standby.flushTopic("orders")
		standby.awaitErased(id, 0, 4)
	})
}

// Nodes stop and the bucket fails while records are written and erased, tiered or in a backup.
func TestErasureHistoriesInBucket(t *testing.T) {
	for seed := range testkit.Seeds(t, 2, 1) {
		nodetest.Sub(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			cluster := nodetest.StoppedCluster(t, 3, append([]string{"bucket=file:///bucket", withoutUndo,
				fmt.Sprint("backup.enable=", seed%4 == 0)}, slowly...)...)
			cluster.StartAll()
			c := &copying{Node: cluster.Nodes[0], t: t, ctx: t.Context(), bucket: cluster.Bucket.(*buckettest.Mem)}
			keys := map[string]*string{metadata.RemoteStorageKey: new(fmt.Sprint(seed%4 != 0)), "segment.ms": new("2000")}
			if seed%2 == 1 {
				keys["local.retention.ms"] = new("1")
			}
			_, err := kadm.NewClient(cluster.Client()).CreateTopic(c.ctx, 1, 3, keys, "orders")
			c.must(err)
			var gone []int
			for end := 3; end <= 24; end += 3 {
				c.customers("orders", end-3, end)
				time.Sleep(time.Duration(rng.Int64N(int64(30 * time.Second))))
				gone = append(gone, rng.IntN(end-1))
				c.erase("orders", gone[len(gone)-1])
				c.bucket.SetFaults(buckettest.Faults{TimeoutAfter: 5 * time.Second, Lost: 0.2 * rng.Float64(), Half: 0.1})
				time.Sleep(time.Duration(rng.Int64N(int64(30 * time.Second))))
				c.bucket.SetFaults(buckettest.Faults{})
				stopped := rng.IntN(3)
				cluster.Stop(stopped)
				time.Sleep(time.Duration(rng.Int64N(int64(20 * time.Second))))
				cluster.Start(stopped)
				cluster.AwaitFullISR("orders")
				c.Node = cluster.Nodes[0]
			}
			for i := range gone {
				c.awaitErased(metadata.ErasureID(i+1), 2*time.Hour, gone[i])
			}
			c.wantCustomers("orders", 0, 24, gone...)
		})
	}
}
