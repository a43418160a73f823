package nodes

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/tier"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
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
		// A pass between the erasures must not get as far as the third object, which both concern.
		c.bucket.SetFaults(buckettest.Faults{BytesPerSecond: 1000})
		first, second := c.erase("orders", gone[:4]...), c.erase("orders", gone[4:]...)
		c.bucket.SetFaults(buckettest.Faults{})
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

// The last segment of "local" was closed before the erasure, and nothing has been written since.
func TestMaxTimestampAfterErasure(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t)
		c.fiveObjects("local", inTier)
		c.fiveObjects("orders", inTier, offDisk)
		time.Sleep(time.Minute)
		if start := c.Partition(t, "orders").LocalStart(); start < 12 {
			t.Fatalf("the files begin at offset %d", start)
		}
		c.erase("local", 9, 10, 11, 12, 13, 14)
		c.erase("orders", 9, 10, 11, 12, 13, 14)
		time.Sleep(time.Minute)
		listed, err := c.adm.ListMaxTimestampOffsets(c.ctx, "local", "orders")
		c.must(err)
		for _, topic := range []string{"local", "orders"} {
			if got := listed[topic][0]; got.Err != nil || got.Offset < 6 || got.Offset > 8 {
				t.Errorf("the newest record is %+v, want one of the third batch", got)
			}
		}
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
		time.Sleep(5 * time.Minute)
		c.wantWaiting(id, "packs of the backup")
		c.awaitErased(id, 80*time.Minute, gone...)
		c.must(c.Uploads.Saved(c.ctx)) // otherwise the restored cluster would check it again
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
		c.Change(t, "POST /v1/topics", `{"name": "after", "fork_of": "whole"}`)
		c.drop("orders")
		time.Sleep(15 * time.Minute)
		c.wantCustomers("short", 0, 5)
		for _, fork := range []string{"whole", "during", "after"} {
			c.wantCustomers(fork, 0, 8, 6)
		}
		c.wantVerified()
	})
}

// The deletions that a fork can undo need the objects that it shares.
func TestErasureKeepsUndoOfFork(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.keep.ms=1200000")
		c.fiveObjects("orders", inTier, offDisk)
		c.Change(t, "POST /v1/topics", `{"name": "fork", "fork_of": "orders"}`)
		c.deleteBefore("fork", 3)
		id := c.erase("fork", 7)
		time.Sleep(10 * time.Minute)
		c.wantWaiting(id, "while its deleted records can be restored")
		c.undo("fork", "undone", time.Time{})
		time.Sleep(time.Minute) // it serves the record until it has copied the objects
		c.wantCustomers("undone", 0, 15, 7)
		c.purge("undone")
		c.awaitErased(id, 20*time.Minute)
		c.wantCustomers("fork", 3, 15, 7)
		c.wantCustomers("orders", 0, 15)
	})
}

// A fork from after the replacement does not use the old object, but keeps it alive all the same.
func TestErasureFromLateFork(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.keep.ms=3600000")
		c.fiveObjects("orders", inTier, offDisk)
		c.Change(t, "POST /v1/topics", `{"name": "early", "fork_of": "orders"}`)
		c.deleteBefore("early", 3) // so it cannot copy the objects
		id := c.erase("orders", 7)
		time.Sleep(2 * time.Minute)
		c.wantCustomers("orders", 0, 15, 7)
		c.Change(t, "POST /v1/topics", `{"name": "late", "fork_of": "orders"}`)
		c.purge("early")
		c.awaitErased(id, 15*time.Minute, 7)
		c.wantCustomers("late", 0, 15, 7)
		c.wantVerified()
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
		c.deleteBefore("orders", 4) // inside an object
		time.Sleep(time.Minute)
		id, listed := c.eraseSearched(searched, "orders", 10), c.erase("orders", 13)
		c.awaitErased(listed, 10*time.Minute, 13)
		c.wantWaiting(id, "chronik topic delete --purge "+searched[1].String())
		c.deleteBefore("orders", 9)
		c.purge(searched[1].String())
		time.Sleep(2 * time.Minute)
		c.wantWaiting(id, "deleted records of orders/0 can be restored")
		c.awaitErased(id, 24*time.Minute, 0, 10, 100)
		notes := c.Image().Erasure(id).Notes
		if c.tier("orders").Restorable == 0 || !hasNote(notes, "in tiered segments with live ones") {
			t.Errorf("the tier is %+v, and the notes are %q", c.tier("orders"), notes)
		}
	})
}

// The backup of a compacted topic has a value that the log has lost, so that no search finds it.
func TestErasureWaitsForStaleCopy(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, b := newStalling(t, "backup.enable=true", withoutUndo)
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
		named := c.erase("state", 2)
		time.Sleep(10 * time.Minute)
		c.wantWaiting(id, "chronik tier flush state")
		c.wantWaiting(named, "chronik tier flush state")
		b.keeps.Store(true)
		c.flushTopic("state")
		time.Sleep(2 * time.Minute)
		c.wantWaiting(id, "the backup of state/0")
		b.keeps.Store(false)
		c.awaitErased(id, 10*time.Minute, 1, 100)
	})
}

// Deleted records leave the metadata before their objects leave the bucket.
func TestErasureWaitsForDeletedObjects(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, b := newStalling(t, withoutUndo)
		c.fiveObjects("old", inTier)
		c.create("orders")
		c.customers("orders", 100, 101)
		b.keeps.Store(true)
		c.deleteBefore("old", 3)
		id := c.eraseSearched([]kafka.TopicID{c.Image().Topic("old").ID}, "orders", 0)
		time.Sleep(3 * time.Minute)
		c.wantWaiting(id, "the objects with deleted records of old/0")
		b.keeps.Store(false)
		c.awaitErased(id, 10*time.Minute, 0)
	})
}

// stalling is a bucket in which the upload of a segment waits after its content was read.
type stalling struct {
	*buckettest.Mem
	delay atomic.Int64
	keeps atomic.Bool // deletions of segments fail
}

func (b *stalling) Delete(ctx context.Context, keys ...string) error {
	if b.keeps.Load() && slices.ContainsFunc(keys, func(key string) bool { return strings.HasSuffix(key, ".segment") }) {
		return bucket.ErrUnavailable
	}
	return b.Mem.Delete(ctx, keys...)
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

func newStalling(t *testing.T, set ...string) (*copying, *stalling) {
	b := &stalling{Mem: buckettest.NewMem(clock.System{}, 0)}
	keys := slices.Concat(copyingKeys, slowly, []string{"http.admin.tokens=" + nodetest.TokenFile(t)}, set)
	n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), keys...), nodetest.Disk(t))
	n.Deps.Bucket = b
	return copyingOn(t, b.Mem, n), b
}

// An erasure in a fork leaves its source alone, so no listing shows what is left to do. A table
// that begins meanwhile reads the record from the shared object, and leaves it out.
func TestErasureOnlyInFork(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, b := newStalling(t)
		c.fiveObjects("orders", inTier, offDisk)
		c.Change(t, "POST /v1/topics", `{"name": "fork", "fork_of": "orders"}`)
		time.Sleep(time.Minute)
		b.delay.Store(int64(10 * time.Minute))
		id := c.erase("fork", 7)
		time.Sleep(time.Minute)
		c.alter("fork", "chronik.table", "iceberg")
		time.Sleep(5 * time.Minute)
		c.wantWaiting(id, "topic fork shares objects")
		if rows := nodetest.TableRows(c.ctx, c.Node, "fork"); rows != 14 {
			t.Errorf("the table has %d rows", rows)
		}
		c.awaitErased(id, 10*time.Minute)
		c.wantCustomers("fork", 0, 15, 7)
		c.wantCustomers("orders", 0, 15)
	})
}

func TestErasureWaitsForTransit(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t)
		c.create("orders")
		c.customers("orders", 0, 3)
		time.Sleep(time.Minute) // the node has deleted what an earlier process may have left
		key := format.TransitPrefix(c.Image().ClusterID()) + "parcel"
		c.must(bucket.Write(c.ctx, c.bucket, key, []byte(customer(1))))
		id := c.erase("orders", 1)
		time.Sleep(3 * time.Minute)
		c.wantWaiting(id, "objects that replicas have sent each other")
		c.must(c.bucket.Delete(c.ctx, key))
		c.awaitErased(id, time.Minute, 1)
	})
}

func TestErasureWaitsForRunningUpload(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, b := newStalling(t)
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
