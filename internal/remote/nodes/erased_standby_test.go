package nodes

import (
	"io/fs"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/erased"
	"chronik/internal/cluster/erasure"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// The standby is down throughout the erasure, and is promoted as soon as it is back. Its disk
// refuses the rewrite of the segment for a long time.
func TestPromotionAppliesErasures(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, "backup.enable=true")
		c.fiveObjects("orders")
		standby := c.follower(slowly...)
		standby.wantCustomers("orders", 0, 15)
		standby.client.Close() // or it would try to reconnect for a week
		standby.Stop(t)
		id := c.erase("orders", 4)
		c.awaitErased(id, 80*time.Minute, 4)
		c.client.Close()
		c.Stop(t)
		time.Sleep(7 * 24 * time.Hour)
		disk := vfstest.NewFault(nodetest.Disk(t), clock.System{})
		disk.Add(vfstest.Rule{Path: ".cleaned", Op: vfstest.OpCreate, Err: fs.ErrPermission})
		n := nodetest.NewNode(t, standby.Config, disk)
		n.Deps.Bucket = c.bucket
		standby = copyingOn(t, c.bucket, n)
		standby.promote()
		orders := standby.Partition(t, "orders")
		unerased := func() string { return n.Store.Partition(orders.ID()).Unerased(orders.Erased()) }
		standby.wantCustomers("orders", 0, 15, 4)
		standby.flushTopic("orders")
		standby.awaitErased(id, 0, 4)
		if unerased() == "" {
			t.Error("the disk should still have the record")
		}
		disk.Clear()
		if time.Sleep(time.Minute); unerased() != "" {
			t.Error(unerased())
		}
	})
}

// The primary is lost before it has replaced a tiered object, which a standby must not change.
func TestPromotionDuringErasure(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, b := newStalling(t)
		c.fiveObjects("orders", inTier, offDisk)
		standby := c.follower(slowly...)
		b.delay.Store(int64(time.Hour))
		gone := []int{4, 6, 7, 8}
		id := c.erase("orders", gone...)
		c.must(c.Uploads.Saved(c.ctx))
		c.client.Close()
		c.Stop(t)
		time.Sleep(5 * time.Second)
		standby.wantCustomers("orders", 0, 15, gone...)
		standby.promote()
		standby.wantCustomers("orders", 0, 15, gone...)
		standby.awaitErased(id, 15*time.Minute, gone...)
	})
}

// deletedKey returns a primary and a standby with a key's value, its tombstone, and another key.
func deletedKey(t *testing.T) (c, standby *copying) {
	c = newErasing(t, "backup.enable=true")
	c.create("keys", "cleanup.policy=compact", "segment.ms=86400000")
	for _, r := range []*kgo.Record{{Key: []byte("a"), Value: []byte("old")}, {Key: []byte("a")},
		{Key: []byte("b"), Value: []byte("other")}} {
		r.Topic = "keys"
		nodetest.MustProduce(t, c.client, r)
	}
	standby = c.follower(slowly...)
	time.Sleep(time.Minute)
	return c, standby
}

// eraseTombstone erases that tombstone, as after a search that has not seen the value.
func (c *copying) eraseTombstone() {
	id := c.Image().Topic("keys").TopicPartition(0)
	tombstone := erased.ListOf(erased.Range{From: 1, End: 2, Epoch: erased.AnyEpoch})
	cmd := &metadata.Erase{Request: [16]byte{1}, State: map[string]string{},
		Partitions: []metadata.ErasedPartition{{Partition: id, Offsets: tombstone.Pack()}}}
	erasure.Compacted{Partition: id, Below: 2, First: true}.AddTo(cmd.State)
	c.must(c.Controller.ChangeErasures(c.ctx, metadata.ChangeErasures{Erase: cmd}, false))
}

func (c *copying) wantOnlyOtherKey(t *testing.T) {
	t.Helper()
	if left := read(c.ctx, t, c.Node, "keys"); len(left) != 1 {
		t.Errorf("%d records are left, the first with the value %q", len(left), left[0].Value)
	}
	id := c.Image().Topic("keys").TopicPartition(0)
	if why := c.Store.Partition(id).Unerased(c.Image().Erased(id)); why != "" {
		t.Error(why)
	}
}

// The standby has not compacted the key's value away when its tombstone is erased.
func TestStandbyCompactsBeforeItErasesTombstone(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, standby := deletedKey(t)
		c.eraseTombstone()
		time.Sleep(5 * time.Minute)
		c.client.Close()
		c.Stop(t)
		standby.promote()
		standby.wantOnlyOtherKey(t)
	})
}

// The same, but the standby is down until the receipt is complete.
func TestLateStandbyCompactsBeforeItErasesTombstone(t *testing.T) {
	for name, untilPromotion := range map[string]time.Duration{"standby": 5 * time.Minute, "promoted": 0} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T) {
				c, standby := deletedKey(t)
				standby.client.Close()
				standby.Stop(t)
				c.eraseTombstone()
				c.awaitErased(1, 3*time.Hour)
				c.must(c.Uploads.Saved(c.ctx))
				n := nodetest.NewNode(t, standby.Config, nodetest.Disk(t))
				n.Deps.Bucket = c.bucket
				standby = copyingOn(t, c.bucket, n)
				time.Sleep(untilPromotion) // a standby compacts only while the primary reports its queues
				c.client.Close()
				c.Stop(t)
				standby.promote()
				time.Sleep(5*time.Minute - untilPromotion)
				if e := standby.Image().Erasure(1); !e.Complete() {
					t.Errorf("the receipt is %+v", e)
				}
				standby.wantOnlyOtherKey(t)
			})
		})
	}
}
