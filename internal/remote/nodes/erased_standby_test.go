package nodes

import (
	"io/fs"
	"testing"
	"time"

	"chronik/internal/base/clock"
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
