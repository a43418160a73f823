package nodes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// writeBatch writes one batch to the topic "orders".
func (c *copying) writeBatch(prefix string, count int) {
	client := c.Client(c.t, kgo.ManualFlushing())
	defer client.Close()
	for i := range count {
		client.Produce(c.ctx, &kgo.Record{Topic: "orders", Value: fmt.Append(nil, prefix, i)}, nil)
	}
	c.must(client.Flush(c.ctx))
}

func (c *copying) orders() []string {
	return lists.Map(read(c.ctx, c.t, c.Node, "orders"), func(r *kgo.Record) string { return string(r.Value) })
}

// rollback says how a primary with ten records loses ten more, and what it writes in their place.
type rollback struct {
	name    string
	keys    []string // of the topic
	shared  bool     // the copy of the disk has an upload too
	batches []int    // their sizes
	uploads bool     // of the new records
	early   bool     // they are written before the claim, in the leader epoch of the lost ones
	absent  bool     // the standby is down meanwhile
	deleted int      // before the rollback, the records below this offset are deleted
	blank   bool     // the copy of the disk has no records, so the primary has none to upload
}

func TestDiscardAfterRollback(t *testing.T) {
	tiered := []string{"remote.storage.enable=true"}
	for _, r := range []rollback{
		{name: "more records", batches: []int{5, 5, 5}},
		{name: "fewer records", batches: []int{3}},
		{name: "a batch across the end", batches: []int{15}},
		{name: "an earlier upload", shared: true, batches: []int{4, 11}},
		{name: "a new upload", batches: []int{4, 11}, uploads: true},
		{name: "the same leader epoch", batches: []int{15}, early: true},
		{name: "an absent standby", batches: []int{5, 5, 5}, absent: true},
		{name: "an emptied log", deleted: 20, batches: []int{5, 5, 5}},
		{name: "an emptied log and one batch", deleted: 20, batches: []int{15}},
		{name: "an emptied log and fewer records", deleted: 20, batches: []int{3}},
		{name: "an emptied log and an absent standby", deleted: 20, batches: []int{15}, absent: true, uploads: true},
		{name: "an emptied tier", deleted: 20, blank: true, batches: []int{10, 10, 5}},
		{name: "a start among the new records", deleted: 15, batches: []int{5, 5, 5}},
		{name: "a start above the new records", deleted: 15, batches: []int{3}},
		{name: "tiered and emptied", keys: tiered, deleted: 20, batches: []int{15}},
		{name: "tiered", keys: tiered, batches: []int{15}},
		{name: "tiered with a new upload", keys: tiered, batches: []int{5, 5, 5}, uploads: true},
	} {
		nodetest.Sub(t, r.name, r.run)
	}
}

// A compacted log that has missed tombstones is loaded anew, but not if it has records that the
// primary has lost.
func TestReloadSparesLostRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		b := buckettest.NewMem(clock.System{}, 0)
		disk := vfstest.NewMem(0)
		c := primaryOn(t, b, disk)
		c.create("state")
		c.churn(1)
		c.Stop(t)
		snapshot := disk.Clone()
		c = primaryOn(t, b, disk)
		c.churn(1)
		standby := c.follower()
		end := standby.Partition(t, "state").LogEnd()
		standby.Stop(t)
		c.Stop(t)

		c = primaryOn(t, b, snapshot)
		testkit.Eventually(t, "the claim", func() bool { return c.Backups.Claim(c.ctx, false) == nil })
		if c.churn(60); c.deletesBelow() <= int64(end) {
			t.Fatal("compaction has removed no new tombstone")
		}
		time.Sleep(30 * time.Minute) // the packs are deleted
		standby = startCopying(t, b, standby.Config)
		time.Sleep(30 * time.Second)
		now := standby.Partition(t, "state").LogEnd()
		if p := standby.stuck(); now != end || p == nil || !strings.Contains(p.Why, "region discard") {
			t.Fatalf("the log ends at %d instead of %d, and the problem is %+v", now, end, p)
		}
		c.must(alterCluster(c.ctx, standby.adm, metadata.DiscardsKey, "true"))
		testkit.Eventually(t, "the reload", func() bool {
			return standby.Partition(t, "state").HighWatermark() == c.Partition(t, "state").LogEnd()
		})
		c.checkState(standby.Node)
	})
}

// primaryOn starts a node with a backup on a given disk.
func primaryOn(t *testing.T, b *buckettest.Mem, disk *vfstest.Mem) *copying {
	cfg := nodetest.Load(t, "/data", append(slices.Clone(copyingKeys), fewShards, "backup.enable=true")...)
	n := nodetest.NewNode(t, cfg, disk)
	n.Deps.Bucket = b
	return copyingOn(t, b, n)
}

func (r rollback) run(t *testing.T) {
	b := buckettest.NewMem(clock.System{}, 0)
	disk := vfstest.NewMem(0)
	c := primaryOn(t, b, disk)
	c.create("orders", append(r.keys, "segment.ms=3600000")...)
	if !r.blank {
		c.writeBatch("first-", 10)
	}
	if r.shared {
		c.flushTopic("orders")
	}
	c.Stop(t)
	snapshot := disk.Clone()
	c = primaryOn(t, b, disk)
	standby := c.follower()
	if r.blank {
		c.writeBatch("first-", 10)
	}
	c.writeBatch("lost-", 10)
	time.Sleep(10 * time.Second)
	c.flushTopic("orders")
	time.Sleep(15 * time.Second)
	standby.wantStored("before the rollback", "orders", 20)
	if r.deleted > 0 {
		var below kadm.Offsets
		below.AddOffset("orders", 0, int64(r.deleted), -1)
		results, err := c.adm.DeleteRecords(c.ctx, below)
		c.must(errors.Join(err, results.Error()))
		time.Sleep(30 * time.Second)
	}
	if r.absent {
		standby.Stop(t)
	}
	c.Stop(t)

	c = primaryOn(t, b, snapshot)
	write := func() {
		for i, size := range r.batches {
			c.writeBatch(fmt.Sprint("new-", i, "-"), size)
			time.Sleep(6 * time.Second)
		}
	}
	if r.early {
		write()
	}
	testkit.Eventually(t, "the claim", func() bool { return c.Backups.Claim(c.ctx, false) == nil })
	time.Sleep(10 * time.Second)
	if !r.early {
		write()
	}
	if r.uploads {
		c.flushTopic("orders")
	}
	if r.absent {
		standby = startCopying(t, b, standby.Config)
	}
	time.Sleep(15 * time.Second)
	if left := 20 - r.deleted; left > 0 { // an empty log needs no decision
		if p := standby.stuck(); p == nil || !strings.Contains(p.Why, "region discard") {
			t.Fatalf("after the rollback, the problem is %+v", p)
		}
		standby.wantStored("before the discard", "orders", left)
		c.must(alterCluster(c.ctx, standby.adm, metadata.DiscardsKey, "true"))
		testkit.Eventually(t, "the end of the discard", func() bool { return !standby.Image().Discards() })
	}
	if r.keys == nil { // a consumer would wait for the primary's next upload
		standby.wantStored("in the end", "orders", len(c.orders()))
	}
	if got, want := standby.orders(), c.orders(); !slices.Equal(got, want) || standby.stuck() != nil {
		t.Errorf("the standby has %q, want %q; problem %+v", got, want, standby.stuck())
	}
}

// A short wait is usual with a replicated bucket. One that lasts is a problem until it ends.
func TestStandbyReportsPartitionThatWaits(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest)
		c.create("orders", "segment.ms=3600000")
		c.writeBatch("first-", 10)
		standby := c.follower()
		standby.Stop(t)
		c.writeBatch("missing-", 10)
		time.Sleep(15 * time.Second)
		keys, before := c.bucket.Holding("missing-"), c.remains()
		c.must(c.bucket.Delete(c.ctx, keys...))
		standby = startCopying(t, c.bucket, standby.Config)
		c.Stop(t)
		time.Sleep(30 * time.Second)
		if p := standby.stuck(); p != nil {
			t.Errorf("after 30 s: %+v", p)
		}
		time.Sleep(time.Minute)
		if p := standby.stuck(); p == nil || !slices.Equal(p.Examples, []string{"orders/0"}) {
			t.Errorf("after 90 s: %+v", p)
		}
		for _, key := range keys {
			c.must(c.bucket.Replace(c.ctx, key, before.byKey[key]))
		}
		time.Sleep(10 * time.Second)
		if p := standby.stuck(); p != nil {
			t.Errorf("after the pack has arrived: %+v", p)
		}
	})
}
