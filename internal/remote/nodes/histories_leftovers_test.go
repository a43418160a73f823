package nodes

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
	"chronik/internal/remote/undo"
	"chronik/internal/testing/nodetest"
)

// Packs keep a topic's records for a while after it has left the backup.
func TestRestoreIgnoresPacksOfTopicThatLeft(t *testing.T) {
	for _, uploaded := range []bool{false, true} {
		nodetest.Sub(t, fmt.Sprint("uploaded=", uploaded), func(t *testing.T) {
			c := newCopying(t, nil, "backup.enable=true")
			c.create("news", "segment.ms=86400000")
			c.create("orders", "segment.ms=86400000")
			c.write("orders", 0, 10)
			if uploaded {
				c.flushTopic("orders")
			}
			c.write("orders", 10, 20)
			time.Sleep(15 * time.Second)
			c.alter("orders", metadata.TopicBackupKey, "false")
			time.Sleep(time.Minute)
			if result := c.remains().start(t).restoreExactly(c.Image().BucketDirectory()); result.Records > 0 {
				t.Errorf("%d records are restored", result.Records)
			}
		})
	}
}

// The leader of the first election has written no record, and its last pack is lost. So nothing
// shows which of the earlier packs' records that election has cut off.
func TestPurgeOutlastsNextElection(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		d, _ := startDiskLoss(t, false)
		d.replaceDiskAndElect()
		time.Sleep(20 * time.Second)
		d.purge(undo.Restorable(d.Image())[0].Topic.String())
		time.Sleep(20 * time.Second)
		d.replaceDiskAndElect()
		time.Sleep(time.Minute)
		d.cluster.Stop(2)
		id := d.Image().Topic("orders").TopicPartition(1)
		d.deletePacksOf(id, d.Image().KeptLoss(id))
		if len(d.bucket.Holding("last in 1")) == 0 {
			t.Fatal("no pack has the records any more")
		}
		d.cluster.Start(2)
		time.Sleep(time.Minute)
		if kept := undo.Restorable(d.Image()); len(kept) > 0 {
			t.Errorf("%v can be restored", kept[0].Restorable.Partitions.At(1).Tier)
		}
	})
}

// deletePacksOf deletes the packs that name a partition in a leader epoch.
func (c *copying) deletePacksOf(id kafka.TopicPartition, epoch kafka.LeaderEpoch) {
	packs, err := format.ListPacks(c.ctx, c.bucket, c.Image().BucketDirectory(), c.Image().ClusterID())
	c.must(err)
	names := func(e format.PackEnd) bool { return e.Partition == id && e.LeaderEpoch == epoch }
	for _, o := range packs {
		pack, err := format.OpenPack(bucket.NewReader(c.ctx, c.bucket, o.Key), o.Size)
		c.must(err)
		if slices.ContainsFunc(pack.Ends, names) {
			c.must(c.bucket.Delete(c.ctx, o.Key))
		}
	}
}

// A promotion keeps such a log, although the bucket has all records of the new leader.
func TestDryRunOfStandbyThatDiffers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := startForked(t, "86400000")
		standby := f.follower()
		time.Sleep(10 * time.Second)
		f.elect()
		f.rewrite()
		plan, err := standby.Restores.Plan(f.ctx, f.Image().BucketDirectory())
		f.must(err)
		standby.promote()
		result := standby.awaitResult()
		for _, r := range []*restore.Result{plan, result} {
			got := fmt.Sprint(r.Records, " ", spans(r.Lost), spans(r.Missing), spans(r.Doubtful))
			if want := "30 [10-39][30-39][10-29]"; got != want {
				t.Errorf("the records, and the lost, missing and doubtful ones are %s, want %s", got, want)
			}
		}
	})
}
