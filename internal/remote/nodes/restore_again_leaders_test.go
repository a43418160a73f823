package nodes

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// In these tests, a partition of the restored cluster gets a new leader epoch before the cluster is
// lost. A node that stops while the bucket refuses its packs leaves the same packs as a killed one.

// storePacks lets one node store some more packs. Other packs and all segments are refused.
func storePacks(refuser *refusing, node kafka.BrokerID, packs int) {
	rations := &rationed{packs: packs}
	refuser.also.Store(new(func(key string) bool {
		o, isPack := format.ParsePackKey(key)
		return isPack && o.Node != node || !rations.takes(key, 0)
	}))
	time.Sleep(30 * time.Second)
}

// electPreferred gives each partition's first replica the leadership.
func (c *copying) electPreferred() {
	_, err := c.adm.ElectLeaders(c.ctx, kadm.ElectPreferredReplica, nil)
	c.must(err)
	time.Sleep(5 * time.Second)
}

// succession has the replicas of a partition whose leader, node 3, stops, and its next leader.
type succession struct {
	replicas []int32
	next     kafka.BrokerID
}

var (
	leaderRestarts = succession{[]int32{3}, 3}
	leaderChanges  = succession{[]int32{3, 1}, 1}
)

func (s succession) replaceLeader(cluster *nodetest.Cluster) {
	cluster.Stop(2)
	if s.next == 3 {
		cluster.Start(2)
	}
	time.Sleep(15 * time.Second)
}

// A partition's new records are in a pack that states no end yet. The next leader's only pack is
// full before it gets to that partition, and states the end 0.
func TestLostAgainWithUnstatedRecordsOfFormerLeader(t *testing.T) {
	const partitions = 16 // a bulk record of each fills two packs
	for name, s := range map[string]succession{"restart": leaderRestarts, "change": leaderChanges} {
		nodetest.Sub(t, name, func(t *testing.T) {
			first := newCopying(t, nil)
			first.turn(true)
			time.Sleep(10 * time.Second)
			_, err := first.adm.CreateTopic(first.ctx, partitions, 1, nil, "orders")
			first.must(err)
			manual := kgo.RecordPartitioner(kgo.ManualPartitioner())
			client := first.Client(t, manual, kgo.ProducerBatchCompression(kgo.NoCompression()))
			places := kadm.AlterPartitionAssignmentsReq{}
			for i := range int32(partitions) {
				r := &kgo.Record{Topic: "orders", Partition: i, Value: make([]byte, bulkRecord)}
				nodetest.MustProduce(t, client, r)
				places.Assign("orders", i, s.replicas)
			}
			time.Sleep(time.Minute)

			second, cluster, refuser := first.restoreUnsavedOnThree(places)
			second.electPreferred()
			added := &kgo.Record{Topic: "orders", Partition: partitions - 1, Value: []byte("new")}
			nodetest.MustProduce(t, cluster.Client(manual), added)
			storePacks(refuser, 3, 2)
			s.replaceLeader(cluster)
			storePacks(refuser, s.next, 1)

			third := newCopying(t, second.bucket.Clone())
			third.restoreExactly(first.Image().BucketDirectory())
			ends, err := third.adm.ListEndOffsets(third.ctx, "orders")
			third.must(err)
			for i := range int32(partitions) {
				want := int64(1)
				if i == added.Partition {
					want++
				}
				if end := ends["orders"][i].Offset; end != want {
					t.Errorf("partition %d ends at offset %d, want %d", i, end, want)
				}
			}
		})
	}
}

// The former leader has stored all records in four packs, and may have stated their end in a fifth.
func TestLostAgainAfterNewLeader(t *testing.T) {
	const added = 5
	for name, c := range map[string]struct {
		succession
		before, after int // the packs of the two leaders
		want          int
	}{
		"without a pack": {leaderChanges, 4, 0, takenRecords + added},
		"after the end":  {leaderChanges, 5, 1, takenRecords + added},
		// The next leader begins at the stated end, and its lineage shows that it has lost nothing.
		"repeating records": {leaderRestarts, 4, 1, takenRecords + added},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			first := packedCluster(t, "remote.storage.enable=true")
			time.Sleep(time.Minute)
			places := kadm.AlterPartitionAssignmentsReq{"orders": {0: c.replicas}, "news": {0: {2}}}
			second, cluster, refuser := first.restoreUnsavedOnThree(places)
			second.electPreferred()
			second.bulk(added)
			storePacks(refuser, 3, c.before)
			c.replaceLeader(cluster)
			storePacks(refuser, c.next, c.after)
			third, _ := second.restoreFully()
			third.wantOffsets("orders", 0, c.want)
		})
	}
}

// No backup has the unclean election. The first cluster's packs must neither replace nor continue
// the new leader's records, which are in a pack that states no end yet, or in a segment.
func TestLostAgainAfterUnsavedElection(t *testing.T) {
	for name, c := range map[string]struct {
		records   int
		inSegment bool
	}{
		"shorter log in a pack":    {takenRecords / 2, false},
		"regrown log in a pack":    {takenRecords, false},
		"shorter log in a segment": {takenRecords / 2, true},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			first := packedCluster(t, "remote.storage.enable=true")
			first.must(alterCluster(first.ctx, first.adm, metadata.KeepKey, "0"))
			time.Sleep(time.Minute)
			second, cluster, refuser := first.restoreOnThree()
			cluster.Stop(2)
			cluster.Disks[2] = vfstest.NewMem(0)
			cluster.Start(2)
			storePacks(refuser, 1, 5) // without any packs, all partitions come from the first cluster
			storePacks(refuser, 3, 0)
			directory := first.Image().BucketDirectory()
			backups := strings.TrimRight(ownership.NewChain(second.bucket, directory).Key(0), "0")
			refuser.part.Store(backups)
			orders := kadm.TopicsSet{"orders": {0: {}}}
			elected, err := second.adm.ElectLeaders(second.ctx, kadm.ElectLiveReplica, orders)
			second.must(errors.Join(err, elected["orders"][0].Err))
			value := bytes.Repeat([]byte("n"), bulkRecord)
			client := cluster.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
			for range c.records {
				nodetest.MustProduce(t, client, &kgo.Record{Topic: "orders", Value: value})
			}
			if c.inSegment {
				refuser.also.Store(new(func(key string) bool { return strings.Contains(key, "/packs/") }))
				time.Sleep(2 * time.Minute)
			} else {
				storePacks(refuser, 3, 1)
			}

			third := newCopying(t, second.bucket.Clone())
			third.restoreExactly(directory)
			for _, r := range read(third.ctx, t, third.Node, "orders") {
				if !bytes.Equal(r.Value, value) {
					t.Fatalf("the old record is back at offset %d", r.Offset)
				}
			}
		})
	}
}

// This is a first restore. The next leader repeats the former one's records, so its damaged pack
// costs none.
func TestDryRunWithDamagedPackOfNextLeader(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		objects := buckettest.NewMem(clock.System{}, 0)
		refuser := &refusing{Bucket: objects}
		refuser.part.Store(".segment")
		cluster := nodetest.StoppedCluster(t, 3, "bucket=file:///bucket", fewShards)
		cluster.Bucket = refuser
		cluster.StartAll()
		c := &copying{Node: cluster.Nodes[0], t: t, ctx: t.Context(), bucket: objects}
		c.client = cluster.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
		c.adm = kadm.NewClient(c.client)
		c.turn(true)
		time.Sleep(10 * time.Second)
		c.create("orders", "segment.ms=86400000")
		for _, node := range []int32{1, 3} { // leaves epoch 0, wherever the partition began
			_, err := c.adm.AlterPartitionAssignments(c.ctx, kadm.AlterPartitionAssignmentsReq{"orders": {0: {node}}})
			c.must(err)
			time.Sleep(30 * time.Second)
		}
		storePacks(refuser, 3, 0)
		c.bulk(takenRecords)
		storePacks(refuser, 3, 3)
		leaderRestarts.replaceLeader(cluster)
		storePacks(refuser, 3, 1)

		packs := c.bulkPacks()
		if len(packs) != 4 {
			t.Fatalf("the packs are %q", packs)
		}
		content, err := bucket.ReadAll(c.ctx, objects, packs[3], 1<<30)
		c.must(err)
		content[bulkRecord/2]++
		c.overwrite(packs[3], content)
		if result := newCopying(t, objects.Clone()).restoreExactly(c.Image().BucketDirectory()); result.Records != 39 {
			t.Errorf("result %+v", result)
		}
	})
}

// A restore ends with a backup, and then raises the leader epochs. That is no election, although
// the leader of a tiered partition may publish before the next backup.
func TestLostAgainBeforeNextBackup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t, "remote.storage.enable=true")
		first.alter("news", "remote.storage.enable", "true") // or the node awaits a backup
		time.Sleep(time.Minute)
		directory := first.Image().BucketDirectory()
		objects := first.bucket.Clone()
		chain := ownership.NewChain(objects, directory)
		last, err := chain.Latest(first.ctx, nil)
		first.must(err)
		refuser := &refusing{Bucket: &rationed{Bucket: objects, packs: 2}}
		refuser.part.Store(chain.Key(last.Number + 3)) // after those that begin and end the restore
		n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), copyingKeys...), nodetest.Disk(t))
		n.Deps.Bucket = refuser
		n.Deps.MirrorPoll = time.Second
		second := copyingOn(t, objects, n)
		second.must(alterCluster(second.ctx, second.adm, metadata.BucketDirectoryKey, directory))
		second.awaitResult()
		time.Sleep(30 * time.Second)
		if packs := second.bulkPacks(); len(packs) != 2 {
			t.Fatalf("the packs are %q", packs)
		}
		third, _ := second.restoreFully()
		third.wantOffsets("orders", 0, takenRecords)
	})
}
