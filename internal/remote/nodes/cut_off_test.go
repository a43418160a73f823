package nodes

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/undo"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// diskLoss is a cluster whose third node has the only replicas of the partitions 1 and 2 of orders.
type diskLoss struct {
	*copying // the first node
	cluster  *nodetest.Cluster
}

// startDiskLoss writes records to each partition: some that are in segment objects, and then
// transactions that are only in packs. It returns those that a consumer gets.
func startDiskLoss(t *testing.T, tiered bool) (*diskLoss, map[string]int) {
	cluster := nodetest.StoppedCluster(t, 3, "bucket=file:///bucket", fewShards,
		"backup.enable=true", "backup.keep.ms=300000", "http.admin.tokens="+nodetest.TokenFile(t))
	cluster.StartAll()
	d := &diskLoss{cluster: cluster, copying: &copying{
		Node: cluster.Nodes[0], t: t, ctx: t.Context(), bucket: cluster.Bucket.(*buckettest.Mem),
		client: cluster.Client(kgo.RecordPartitioner(kgo.ManualPartitioner())),
	}}
	d.adm = kadm.NewClient(d.client)
	_, err := d.adm.CreateTopic(d.ctx, 3, 1, map[string]*string{metadata.RemoteStorageKey: new(fmt.Sprint(tiered))}, "orders")
	d.must(err)
	moved, err := d.adm.AlterPartitionAssignments(d.ctx, kadm.AlterPartitionAssignmentsReq{"orders": {0: {1}, 1: {3}, 2: {3}}})
	d.must(errors.Join(err, moved.Error()))
	time.Sleep(10 * time.Second)
	want := map[string]int{}
	write := func(client *kgo.Client, name string) {
		for p := range int32(3) {
			value := fmt.Sprintf("%s in %d", name, p)
			nodetest.MustProduce(t, client, &kgo.Record{Topic: "orders", Partition: p, Value: []byte(value)})
			if name != "aborted" {
				want[value]++
			}
		}
	}
	write(d.client, "uploaded")
	d.flushTopic("orders")
	producer := d.transactional("shop", "orders")
	for _, name := range []string{"committed", "aborted", "last"} {
		d.must(producer.BeginTransaction())
		write(producer, name)
		d.must(producer.EndTransaction(d.ctx, name != "aborted"))
	}
	producer.Close()
	time.Sleep(time.Second)
	d.awaitProtected()
	return d, want
}

func (d *diskLoss) replaceDiskAndElect() {
	d.cluster.Stop(2)
	d.cluster.Disks[2] = vfstest.NewMem(0)
	d.cluster.Start(2)
	time.Sleep(15 * time.Second)
	results, err := d.adm.ElectLeaders(d.ctx, kadm.ElectLiveReplica, kadm.TopicsSet{"orders": {1: {}, 2: {}}})
	d.must(errors.Join(err, results["orders"][1].Err, results["orders"][2].Err))
}

func (d *diskLoss) wantRestored(source, name string, at time.Time, want map[string]int) (notes string) {
	d.t.Helper()
	v := d.undo(source, name, at)
	if got := d.committed(name); !maps.Equal(got, want) {
		d.t.Errorf("%s has %v, want %v", name, got, want)
	}
	d.purge(name)
	return strings.Join(v.Notes, "\n")
}

// One restore brings back both partitions, without aborted records, also a moment after the
// election. The kept records expire like a deleted topic.
func TestElectionCanBeUndone(t *testing.T) {
	for _, tiered := range []bool{false, true} {
		t.Run(fmt.Sprint("tiered=", tiered), func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				d, want := startDiskLoss(t, tiered)
				before := time.Now()
				d.replaceDiskAndElect()
				notes := d.wantRestored("orders", "at-once", time.Time{}, want)
				if !strings.Contains(notes, "orders/1") || !strings.Contains(notes, "before the election") {
					t.Errorf("the notes do not name the election: %s", notes)
				}
				writer := d.cluster.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
				nodetest.MustProduce(t, writer, &kgo.Record{Topic: "orders", Partition: 1, Value: []byte("new")})
				d.flushTopic("orders")
				time.Sleep(time.Minute)
				kept := undo.Restorable(d.Image())
				if len(kept) != 1 {
					t.Fatalf("%+v can be restored", kept)
				}
				d.wantRestored("orders", "by-time", before, want)
				d.wantRestored(kept[0].Topic.String(), "by-id", time.Time{}, want)
				d.wantRestored(d.Image().Topic("orders").ID.String(), "present", time.Time{}, d.committed("orders"))

				time.Sleep(7 * time.Minute)
				if kept := undo.Restorable(d.Image()); len(kept) > 0 {
					t.Errorf("%+v outlast backup.keep.ms", kept)
				}
				d.wantNoSegmentWith("last in 1")
				if !tiered {
					d.wantNoSegmentWith("uploaded in 1")
				}
			})
		})
	}
}

// The nodes' reports have the earlier log for some minutes more, but no object is missing.
func TestWhatAnElectionCutsOffIsNotMissing(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		d, _ := startDiskLoss(t, false)
		time.Sleep(2 * time.Minute) // until the reports have all records
		d.replaceDiskAndElect()
		d.awaitProtected()
		plan, err := newCopying(t, d.bucket.Clone()).Restores.Plan(d.ctx, d.Image().BucketDirectory())
		if err != nil || len(plan.Missing) > 0 {
			t.Errorf("%+v, %v", plan, err)
		}
	})
}

// Packs have lifetimes of their own.
func (d *diskLoss) wantNoSegmentWith(text string) {
	d.t.Helper()
	for _, key := range d.bucket.Holding(text) {
		if strings.HasSuffix(key, ".segment") {
			d.t.Errorf("%s still has %q", key, text)
		}
	}
}

// A purge by the ID of the kept records spares the topic. One of the topic erases both.
func TestPurgeErasesWhatWasCutOff(t *testing.T) {
	for _, whole := range []bool{false, true} {
		t.Run(fmt.Sprint("whole=", whole), func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				d, _ := startDiskLoss(t, false)
				d.replaceDiskAndElect()
				time.Sleep(20 * time.Second)
				kept := undo.Restorable(d.Image())
				if len(kept) != 1 {
					t.Fatalf("%+v can be restored", kept)
				}
				d.client.Close() // it would create the topic again
				if whole {
					d.purge("orders")
				} else {
					d.purge(kept[0].Topic.String())
				}
				time.Sleep(2 * time.Minute)
				exists := d.Image().Topic("orders") != nil
				if kept := undo.Restorable(d.Image()); len(kept) > 0 || exists == whole {
					t.Errorf("the topic exists: %v; %+v can be restored", exists, kept)
				}
				d.wantNoSegmentWith("uploaded in 1")
				d.wantNoSegmentWith("last in 1")
			})
		})
	}
}

// The packs have the records for another hour, and a new leader epoch compares the logs again.
func TestReleasedCutOffStaysGone(t *testing.T) {
	for _, purged := range []bool{true, false} {
		t.Run(fmt.Sprint("purged=", purged), func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) {
				d, _ := startDiskLoss(t, true)
				d.replaceDiskAndElect()
				time.Sleep(20 * time.Second)
				kept := undo.Restorable(d.Image())
				if len(kept) != 1 {
					t.Fatalf("%+v can be restored", kept)
				}
				if purged {
					d.purge(kept[0].Topic.String())
				} else {
					time.Sleep(6 * time.Minute)
				}
				if len(d.bucket.Holding("last in 1")) == 0 {
					t.Fatal("no pack has the records any more")
				}
				for node := range d.cluster.Nodes[1:] {
					d.cluster.Stop(node + 1)
					d.cluster.Start(node + 1)
					time.Sleep(30 * time.Second)
				}
				if kept := undo.Restorable(d.Image()); len(kept) > 0 {
					t.Errorf("after a restart, %+v can be restored", kept)
				}
			})
		})
	}
}
