package nodes

import (
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/remote/undo"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// packsGone is longer than packs stay that nothing needs.
const packsGone = 25 * time.Minute

// switches are the ways to turn the backup of orders off and on.
var switches = map[string]func(c *copying, on bool){
	"cluster": (*copying).turn,
	"topic":   func(c *copying, on bool) { c.alter("orders", metadata.TopicBackupKey, fmt.Sprint(on)) },
}

// backUpOrders backs up the offsets 0 to 9 in a segment object, and 10 to 19 in packs.
func (c *copying) backUpOrders() {
	c.create("orders", "segment.ms=86400000")
	c.write("orders", 0, 10)
	c.flushTopic("orders")
	c.write("orders", 10, 20)
	c.awaitProtected()
}

// keptID returns the ID of the only thing that can be restored.
func (c *copying) keptID() string {
	c.t.Helper()
	kept := undo.Restorable(c.Image())
	if len(kept) != 1 {
		c.t.Fatalf("%+v can be restored", kept)
	}
	return kept[0].Topic.String()
}

func (c *copying) wantUndone(source string, from, to int) {
	c.t.Helper()
	c.undo(source, "restored", time.Time{})
	c.wantRecords("restored", from, to)
	c.purge("restored")
}

func TestEndedBackupCanBeRestored(t *testing.T) {
	for name, turn := range switches {
		nodetest.Sub(t, name, func(t *testing.T) {
			c := newKeeping(t)
			c.backUpOrders()
			c.deleteBefore("orders", 4)
			turn(c, false)
			c.wantUndone("orders", 0, 20)
			c.write("orders", 20, 25)
			c.deleteBefore("orders", 22) // inside a batch, where the next backup then begins
			time.Sleep(packsGone)
			c.wantUndone("orders", 0, 20)

			turn(c, true)
			c.awaitProtected()
			c.wantUndone(c.keptID(), 0, 20)
			c.undo("orders", "present", time.Time{})
			if end := c.Partition(t, "present").LogEnd(); end != 25 {
				t.Errorf("with a new backup, a restore by name ends at offset %d", end)
			}
		})
	}
}

// The topic is deleted when it has no backup, and so no undo of its own.
func TestEndedBackupOutlivesTopic(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.backUpOrders()
		c.turn(false)
		time.Sleep(time.Minute)
		if v := c.Change(t, "DELETE /v1/topics/orders", "").Deleted; v == nil || !hasNote(v.Notes, "purge") {
			t.Errorf("the deletion does not name the backup: %+v", v)
		}
		time.Sleep(packsGone)
		c.undo("orders", "orders", time.Time{})
		c.wantRecords("orders", 0, 20)
	})
}

// A script deletes the topic before its leader has put the backup aside.
func TestTopicIsDeletedAsItsBackupEnds(t *testing.T) {
	nodetest.Sub(t, "with a bucket", func(t *testing.T) {
		c := newKeeping(t)
		c.backUpOrders()
		c.turn(false)
		c.drop("orders")
		time.Sleep(packsGone)
		c.undo("orders", "orders", time.Time{})
		c.wantRecords("orders", 0, 20)
	})
	nodetest.Sub(t, "in an outage", func(t *testing.T) { // turning the backup off must still allow deletions
		c := newKeeping(t)
		c.backUpOrders()
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		c.turn(false)
		v := c.Change(t, "DELETE /v1/topics/orders", "").Deleted
		if v == nil || hasNote(v.Notes, "can be restored") || !hasNote(v.Notes, "lost") {
			t.Errorf("the deletion says %+v", v)
		}
	})
}

func TestEndedBackupIsErased(t *testing.T) {
	for name, end := range map[string]func(*copying){
		"it expires": func(c *copying) {
			c.turn(false)
			time.Sleep(time.Minute)
			c.must(alterCluster(c.ctx, c.adm, metadata.KeepKey, "120000"))
		},
		"it is purged": func(c *copying) {
			c.turn(false)
			time.Sleep(time.Minute)
			c.purge(c.keptID())
		},
		"it is purged at once": func(c *copying) {
			c.turn(false)
			c.purge(c.keptID())
		},
		"the topic is purged": func(c *copying) {
			c.turn(false)
			time.Sleep(time.Minute)
			c.purge("orders")
		},
		"undo is off": func(c *copying) {
			c.must(alterCluster(c.ctx, c.adm, metadata.KeepKey, "0"))
			c.turn(false)
		},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			c := newKeeping(t)
			c.create("orders", "segment.ms=86400000")
			nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "orders", Value: []byte(secret)})
			c.flushTopic("orders")
			nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "orders", Value: []byte(secret)})
			c.awaitProtected()
			end(c)
			time.Sleep(packsGone)
			if keys, kept := c.bucket.Holding(secret), undo.Restorable(c.Image()); len(keys)+len(kept) > 0 {
				t.Errorf("%q have the records, and %+v can be restored", keys, kept)
			}
		})
	}
}

// A leader of release 0.18.0 would erase its partitions' part, and packs would wait for it in vain.
func TestEndedBackupIsErasedAtOlderLevel(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.CutOffs.Level)
		c.backUpOrders()
		c.turn(false)
		time.Sleep(3 * time.Minute) // objects wait for a backup of the metadata
		if keys, _ := c.objects("orders"); len(keys)+c.Image().DroppedTierCount() > 0 {
			t.Errorf("the bucket has %q, and %+v can be restored", keys, undo.Restorable(c.Image()))
		}
	})
}

func TestTieringEndsNoBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newKeeping(t)
		c.backUpOrders()
		c.alter("orders", metadata.RemoteStorageKey, "true")
		c.turn(false)
		if n := c.Image().DroppedTierCount(); n > 0 {
			t.Errorf("%d backups are kept", n)
		}
	})
}

func (d *diskLoss) kill(i int) {
	d.cluster.Disks[i] = d.cluster.Disks[i].Kill()
	_ = d.cluster.Nodes[i].Close(testkit.Context(d.t, time.Minute)) // it fails for lack of a disk
	d.cluster.Nodes[i] = nil
}

// Node 3 has the only replicas of two partitions. Whatever happens to it, the backup is kept whole,
// with the transactions that were only in packs.
func TestEndedBackupSurvivesCrashes(t *testing.T) {
	for name, crash := range map[string]func(*diskLoss){
		"it is down for good": func(d *diskLoss) {
			d.kill(2)
			time.Sleep(15 * time.Second)
			d.turn(false)
			if len(d.Image().CutOffsOf(d.Image().Topic("orders").ID)) > 0 {
				d.t.Error("the backup counts as an election")
			}
		},
		"it loses its disk": func(d *diskLoss) {
			d.bucket.SetFaults(buckettest.Faults{Away: true})
			d.turn(false)
			d.replaceDiskAndElect()
			d.bucket.SetFaults(buckettest.Faults{})
		},
		"it is killed again and again": func(d *diskLoss) {
			d.bucket.SetFaults(buckettest.Faults{DelayMax: 400 * time.Millisecond})
			d.turn(false)
			for seconds := range time.Duration(4) {
				time.Sleep((1 + 2*seconds) * time.Second)
				d.kill(2)
				d.cluster.Start(2)
			}
			d.bucket.SetFaults(buckettest.Faults{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				d, want := startDiskLoss(t, false)
				d.must(alterCluster(d.ctx, d.adm, metadata.KeepKey, "3600000"))
				crash(d)
				time.Sleep(time.Minute)
				d.deletePacks()
				d.undo("orders", "restored", time.Time{})
				if got := d.committed("restored"); !maps.Equal(got, want) {
					t.Errorf("restored %v, want %v", got, want)
				}
			})
		})
	}
}

// deletePacks spares a test the wait for their deletion.
func (c *copying) deletePacks() {
	for o, err := range c.bucket.List(c.ctx, c.Image().BucketDirectory()+"/packs/", "") {
		c.must(err)
		c.must(c.bucket.Delete(c.ctx, o.Key))
	}
}

// The bucket refuses the new objects for longer than packs usually stay.
func TestPacksWaitForEndedBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		refused := new(atomic.Value)
		c := startRefused(t, compat.Newest, refused, "http.admin.tokens="+nodetest.TokenFile(t))
		c.create("orders", "segment.ms=86400000")
		c.write("orders", 0, 20)
		c.awaitProtected()
		refused.Store(".segment")
		c.turn(false)
		time.Sleep(packsGone)
		c = c.restarted() // with the bucket itself, which refuses nothing
		c.wantUndone("orders", 0, 20)
	})
}

// A backup that cannot be put aside keeps its own packs, also after a restart, but no later ones.
func TestEndedBackupHoldsUpNoLaterPacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		refused := new(atomic.Value)
		c := startRefused(t, compat.Newest, refused, "http.admin.tokens="+nodetest.TokenFile(t))
		c.create("orders", "segment.ms=86400000")
		c.write("orders", 0, 20)
		c.awaitProtected()
		refused.Store(".segment")
		c.alter("orders", metadata.TopicBackupKey, "false")
		entry := c.Image().EndedBackupsOf(c.Image().Topic("orders").ID)[0].Topic
		refused.Store(format.TopicPrefix(c.Image().BucketDirectory(), entry))
		time.Sleep(time.Minute)
		c.Stop(t)
		n := nodetest.NewNode(t, c.Config, nodetest.Disk(t))
		n.Deps.Bucket = refusingBucket{c.bucket, refused}
		c = copyingOn(t, c.bucket, n)
		time.Sleep(5 * time.Minute) // the packs of such a period are deleted together

		c.create("other")
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "other", Value: []byte(secret)})
		testkit.Eventually(t, "a pack has the record", func() bool { return len(c.bucket.Holding(secret)) > 0 })
		c.purge("other")
		time.Sleep(packsGone)
		if keys := c.bucket.Holding(secret); len(keys) > 0 || !c.Image().EndsBackups() {
			t.Errorf("%q have the purged record, and the backup is still ending: %v", keys, c.Image().EndsBackups())
		}
		refused.Store("")
		time.Sleep(time.Minute)
		c.wantUndone("orders", 0, 20)
	})
}

func TestSuccessorsHaveEndedBackup(t *testing.T) {
	for _, standby := range []bool{false, true} {
		nodetest.Sub(t, fmt.Sprint("standby=", standby), func(t *testing.T) {
			c := newKeeping(t)
			c.backUpOrders()
			tokens := "http.admin.tokens=" + nodetest.TokenFile(t)
			var next *copying
			if standby {
				next = c.follower(tokens)
			}
			c.turn(false)
			time.Sleep(5 * time.Minute)
			c.Stop(t)
			if standby {
				next.promote()
				next.wantRecords("orders", 0, 20)
			} else {
				next = newCopying(t, c.bucket, tokens)
				runRestore(c.ctx, t, next.Node, c.Image().BucketDirectory())
			}
			time.Sleep(packsGone)
			next.wantUndone("orders", 0, 20)
		})
	}
}
