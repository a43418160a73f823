package nodes

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// A restored cluster is lost when its own packs have a part of the records that it took over, and
// new ones of another topic. The next restore has both.
func TestLostAgainAmidBacklog(t *testing.T) {
	for name, keys := range map[string][]string{"copied": nil, "tiered": {"remote.storage.enable=true"}} {
		for _, packs := range []int{1, 2} {
			t.Run(fmt.Sprint(name, " after pack ", packs), func(t *testing.T) {
				nodetest.Run(t, func(t *testing.T) {
					first := packedCluster(t, keys...)
					commitAt(first.ctx, t, first.adm, "readers", "orders", 30)
					time.Sleep(time.Minute)
					second := first.restoreUnsaved()
					second.writeTen("news")
					second.store(packs)
					third, result := second.restoreFully()
					third.wantOffsets("orders", 0, takenRecords)
					third.wantOffsets("news", 0, 20)
					if len(result.Lost)+len(result.Failed) > 0 {
						t.Errorf("result %+v", result)
					}
					third.wantOffset("readers", "orders", 30)
				})
			})
		}
	}
}

// Three clusters in a row are lost early. The fourth has everything, and deletes their packs.
func TestLostAgainAndAgain(t *testing.T) {
	for _, packs := range []int{0, 2} {
		t.Run(fmt.Sprint(packs, " packs"), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T) {
				first := packedCluster(t)
				time.Sleep(time.Minute)
				second := first.restoreUnsaved()
				second.writeTen("news")
				second.store(2)
				third := second.restoreUnsaved()
				third.store(packs)
				fourth, _ := third.restoreFully()
				fourth.wantOffsets("orders", 0, takenRecords)
				fourth.wantOffsets("news", 0, 20)
				for _, lost := range []*copying{first, second.copying, third.copying} {
					lost.Stop(t)
				}
				time.Sleep(35 * time.Minute)
				own := format.PacksPrefix(fourth.Image().BucketDirectory(), fourth.Image().ClusterID())
				for o, err := range fourth.bucket.List(fourth.ctx, fourth.Image().BucketDirectory()+"/packs/", "") {
					fourth.must(err)
					if !strings.HasPrefix(o.Key, own) {
						t.Errorf("%s is left", o.Key)
					}
				}
			})
		})
	}
}

// The first cluster's packs do not bring back what the second one has deleted.
func TestLostAgainKeepsDeletions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t)
		first.create("purged", "segment.ms=86400000")
		first.writeTen("purged")
		first.must(alterCluster(first.ctx, first.adm, metadata.KeepKey, "0"))
		time.Sleep(time.Minute)
		second := first.restoreUnsaved()
		offsets := kadm.Offsets{}
		offsets.AddOffset("orders", 0, 5, -1)
		deleted, err := second.adm.DeleteRecords(second.ctx, offsets)
		second.must(err)
		second.must(deleted.Error())
		_, err = second.adm.DeleteTopic(second.ctx, "purged")
		second.must(err)
		second.store(2)
		third, _ := second.restoreFully()
		third.wantOffsets("orders", 5, takenRecords-5)
		if third.Image().Topic("purged") != nil {
			t.Error("the deleted topic is back")
		}
	})
}

// The second restore leaves each transaction as the first one has, and aborts a new one that is
// published in only one topic.
func TestLostAgainKeepsTransactions(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		write := func(c *copying, value string, offset int64) {
			producer := c.transactional("writer", "orders")
			c.must(producer.BeginTransaction())
			for _, topic := range []string{"orders", "news"} {
				c.must(producer.ProduceSync(c.ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
			}
			id, epoch, err := producer.ProducerID(c.ctx)
			c.must(err)
			commit := &kmsg.TxnOffsetCommitRequest{
				TransactionalID: "writer", Group: "app", ProducerID: id, ProducerEpoch: epoch, Generation: -1,
				Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "orders", TopicID: c.Image().Topic("orders").ID,
					Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset}}}},
			}
			nodetest.AddOffsets(t, producer, commit)
			_, err = commit.RequestWith(c.ctx, producer)
			c.must(err)
			c.must(producer.EndTransaction(c.ctx, kgo.TryCommit))
			producer.Close()
		}
		first := packedCluster(t)
		write(first, "in the cut", 30)
		time.Sleep(time.Minute)
		cuts := first.remains()
		write(first, "after the cut", 31)
		time.Sleep(10 * time.Second)
		for key := range first.remains().byKey {
			if strings.Contains(key, "/cuts/") && cuts.byKey[key] == nil {
				first.must(first.bucket.Delete(first.ctx, key))
			}
		}
		second := first.restoreUnsaved()
		write(second.copying, "after the restore", 32)
		second.store(2)
		third := newCopying(t, second.bucket.Clone())
		third.restoreExactly(first.Image().BucketDirectory())
		for _, topic := range []string{"orders", "news"} {
			got := slices.Collect(maps.Keys(third.committed(topic)))
			got = slices.DeleteFunc(got, func(v string) bool { return !strings.Contains(v, " the ") })
			if !slices.Equal(got, []string{"in the cut"}) {
				t.Errorf("committed in %s: %q", topic, got)
			}
		}
		third.wantOffset("app", "orders", 30)
	})
}

// A standby of the restored cluster has copied the part of the records that was published again.
func TestPromotionAmidBacklog(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t)
		time.Sleep(time.Minute)
		second := first.restoreUnsaved()
		second.writeTen("news")
		second.store(2)
		standby := second.follower()
		standby.must(alterCluster(standby.ctx, standby.adm, metadata.PromoteKey, second.Image().ClusterID()))
		standby.awaitResult()
		standby.wantOffsets("orders", 0, takenRecords)
		standby.wantOffsets("news", 0, 20)
	})
}

// One node of the restored cluster has not written its first pack, while the others have.
func TestLostAgainBeforeFirstPackOfNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t)
		time.Sleep(time.Minute)
		second, _, _ := first.restoreOnThree()
		second.writeTen("news")
		time.Sleep(30 * time.Second)
		third, result := second.restoreFully()
		if result.Records != takenRecords+20 {
			t.Fatalf("result %+v", result)
		}
		third.wantOffsets("orders", 0, takenRecords)
		third.wantOffsets("news", 0, 20)
	})
}

// The restored cluster's log is shorter than what it took over, because of an unclean election. The
// first cluster's packs must not replace its new records.
func TestLostAgainAfterElection(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t)
		first.must(alterCluster(first.ctx, first.adm, metadata.KeepKey, "0"))
		time.Sleep(time.Minute)
		second, cluster, refuser := first.restoreOnThree()
		cluster.Stop(2)
		cluster.Disks[2] = vfstest.NewMem(0)
		cluster.Start(2)
		time.Sleep(15 * time.Second)
		elected, err := second.adm.ElectLeaders(second.ctx, kadm.ElectLiveReplica, kadm.TopicsSet{"orders": {0: {}}})
		second.must(errors.Join(err, elected["orders"][0].Err))
		refuser.also.Store(nil)
		nodetest.MustProduce(t, cluster.Client(), &kgo.Record{Topic: "orders", Value: []byte("new")})
		time.Sleep(30 * time.Second)
		third := newCopying(t, second.bucket.Clone())
		third.restoreExactly(first.Image().BucketDirectory())
		if got := third.served(); !slices.Equal(got, []string{"new"}) {
			t.Errorf("%d records are served, want only the new one", len(got))
		}
	})
}

// The packs have no lineages. Nodes of an older release may read the list of packs, and would take
// a partition only from the owner in Earlier.
func TestLostAgainAtOlderLevel(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		start := func(b bucket.Bucket) *nodetest.Node {
			n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), copyingKeys...), nodetest.Disk(t))
			n.Deps.Bucket = b
			n.Deps.MirrorPoll = time.Second
			n.Deps.Highest = compat.Lineages.Level - 1
			return n
		}
		objects := buckettest.NewMem(clock.System{}, 0)
		first := copyingOn(t, objects, start(objects))
		first.turn(true)
		time.Sleep(10 * time.Second)
		first.create("orders", "segment.ms=86400000")
		first.bulk(takenRecords)
		time.Sleep(time.Minute)
		directory := first.Image().BucketDirectory()
		objects = objects.Clone()
		second := copyingOn(t, objects, start(&rationed{Bucket: objects, packs: 1}))
		second.must(alterCluster(second.ctx, second.adm, metadata.BucketDirectoryKey, directory))
		time.Sleep(time.Minute)

		objects = objects.Clone()
		older := copyingOn(t, objects, start(objects))
		older.restoreExactly(directory)
		final, err := restore.ReadFinal(older.ctx, objects, directory, older.Image().ClusterID())
		if err != nil || len(final.Earlier) > 0 {
			t.Errorf("the packs are %+v, %v", final, err)
		}
		older.wantOffsets("orders", 0, takenRecords)
		newer, _ := second.restoreFully()
		newer.wantOffsets("orders", 0, takenRecords)
	})
}

// The topic was restored to a point in time. The first cluster's packs still have its later
// records, at the offsets of new ones.
func TestLostAgainAfterPointInTime(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := newKeeping(t)
		first.create("orders", "segment.ms=86400000")
		first.write("orders", 0, 5)
		time.Sleep(10 * time.Second)
		at := time.Now()
		time.Sleep(10 * time.Second)
		first.write("orders", 5, 100)
		time.Sleep(10 * time.Second)
		first.drop("orders")
		first.undo("orders", "orders", at)
		// The topic has a new ID.
		first.client = first.Client(t, kgo.ProducerBatchCompression(kgo.NoCompression()))
		first.bulk(takenRecords)
		time.Sleep(time.Minute)
		second := first.restoreUnsaved()
		second.store(2)
		third, _ := second.restoreFully()
		third.wantOffsets("orders", 0, 5+takenRecords)
		for _, r := range read(third.ctx, t, third.Node, "orders")[5:] {
			if len(r.Value) != bulkRecord {
				t.Fatalf("%q is back at offset %d", r.Value, r.Offset)
			}
		}
	})
}

// Only its node's report says that the second cluster has deleted records.
func TestLostAgainKeepsReportedDeletions(t *testing.T) {
	for name, keys := range map[string][]string{"copied": nil, "tiered": {"remote.storage.enable=true"}} {
		for _, start := range []int64{30, takenRecords} {
			nodetest.Sub(t, fmt.Sprint(name, " before ", start), func(t *testing.T) {
				first := packedCluster(t, keys...)
				first.must(alterCluster(first.ctx, first.adm, metadata.KeepKey, "0"))
				time.Sleep(time.Minute)
				second := first.restoreUnsaved()
				second.store(1)
				second.deleteBefore("orders", start)
				time.Sleep(2 * time.Minute)
				third, _ := second.restoreFully()
				if p := third.Partition(t, "orders"); int64(p.LogStart()) != start || p.LogEnd() != takenRecords {
					t.Errorf("the log has the offsets %d to %d", p.LogStart(), p.LogEnd())
				}
			})
		}
	}
}

// The first cluster's packs have lost records that the second one has published again.
func TestLostAgainWithEarlierPackLost(t *testing.T) {
	for name, lose := range map[string]func(c *copying, key string){
		"missing": func(c *copying, key string) { c.must(c.bucket.Delete(c.ctx, key)) },
		"damaged": func(c *copying, key string) {
			content, err := bucket.ReadAll(c.ctx, c.bucket, key, 1<<30)
			c.must(err)
			content[bulkRecord/2]++
			c.overwrite(key, content)
		},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			first := packedCluster(t)
			time.Sleep(time.Minute)
			second := first.restoreUnsaved()
			second.store(2)
			lose(second.copying, first.bulkPacks()[0])
			third, result := second.restoreFully()
			if len(result.Missing)+len(result.Failed) > 0 {
				t.Errorf("result %+v", result)
			}
			if got := read(third.ctx, t, third.Node, "orders"); got[0].Offset != 0 {
				t.Errorf("the records begin at offset %d", got[0].Offset)
			}
		})
	}
}

// The second cluster's own packs do not depend on the objects that describe the first one's.
func TestLostAgainWithDamagedTakeover(t *testing.T) {
	for name, key := range map[string]func(c *copying) string{
		"list of packs": func(c *copying) string {
			return restore.FinalPacksKey(c.Image().BucketDirectory(), c.Image().ClusterID())
		},
		"backup": func(c *copying) string {
			return ownership.NewChain(c.bucket, c.Image().BucketDirectory()).Key(c.awaitResult().Backup)
		},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			first := packedCluster(t)
			time.Sleep(time.Minute)
			second := first.restoreUnsaved()
			second.writeTen("news")
			second.store(2)
			second.overwrite(key(second.copying), []byte("damaged"))
			third, _ := second.restoreFully()
			third.wantOffsets("news", 0, 20)
		})
	}
}

// A transaction was open when the first cluster was lost. Its producer's next commit, in the second
// cluster, does not include it.
func TestLostAgainAbortsOpenTransaction(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		first := packedCluster(t)
		open := first.transactional("writer", "orders")
		first.must(open.BeginTransaction())
		first.must(open.ProduceSync(first.ctx, &kgo.Record{Value: []byte("open")}).FirstErr())
		time.Sleep(15 * time.Second)
		second := first.restoreUnsaved()
		next := second.transactional("writer", "news")
		second.must(next.BeginTransaction())
		second.must(next.ProduceSync(second.ctx, &kgo.Record{Value: []byte("next")}).FirstErr())
		second.must(next.EndTransaction(second.ctx, kgo.TryCommit))
		second.store(2)
		third := newCopying(t, second.bucket.Clone())
		third.restoreExactly(first.Image().BucketDirectory())
		third.write("orders", 0, 1)
		if got := third.committed("orders"); got["open"] > 0 || got["0"] != 1 {
			t.Errorf("%d records of the transaction and %d later ones are committed", got["open"], got["0"])
		}
	})
}

// The first cluster's packs are gone. The second one's are restored, and the rest counts as lost.
func TestLostAgainWithoutEarlierPacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t)
		time.Sleep(time.Minute)
		second := first.restoreUnsaved()
		second.store(2)
		directory := first.Image().BucketDirectory()
		packs, err := format.ListPacks(first.ctx, first.bucket, directory, first.Image().ClusterID())
		first.must(err)
		for _, o := range packs {
			second.must(second.bucket.Delete(second.ctx, o.Key))
		}
		third, result := second.restoreFully()
		if len(result.Lost) != 1 || len(result.Missing)+len(result.Failed) > 0 {
			t.Fatalf("result %+v", result)
		}
		third.wantOffsets("orders", 0, int(result.Lost[0].From))
	})
}

// The second cluster has uploaded a segment, which the first cluster's packs must continue.
func TestLostAgainAfterSegment(t *testing.T) {
	for kind, keys := range topicKinds {
		nodetest.Sub(t, kind, func(t *testing.T) {
			first := packedCluster(t, keys...)
			first.alter("orders", "segment.bytes", fmt.Sprint(8*bulkRecord))
			time.Sleep(time.Minute)
			second := first.restoreUnsaved()
			second.rations.segments.Store(1)
			second.store(2)
			time.Sleep(3 * time.Minute)
			if end := second.tier("orders").End; end == 0 || end >= takenRecords {
				t.Fatalf("the segment objects end at offset %d", end)
			}
			third, _ := second.restoreFully()
			third.wantOffsets("orders", 0, takenRecords)
		})
	}
}

// The third cluster restarts amid its restore.
func TestLostAgainAndInterrupted(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t)
		time.Sleep(time.Minute)
		second := first.restoreUnsaved()
		second.writeTen("news")
		second.store(2)
		objects := second.bucket.Clone()
		refuser := &refusing{Bucket: objects}
		n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), copyingKeys...), nodetest.Disk(t))
		n.Deps.Bucket = refuser
		n.Deps.MirrorPoll = time.Second
		third := copyingOn(t, objects, n)
		refuser.part.Store("/restores/" + third.Image().ClusterID() + ".json")
		third.must(alterCluster(third.ctx, third.adm, metadata.BucketDirectoryKey, first.Image().BucketDirectory()))
		time.Sleep(30 * time.Second)
		if third.Image().Follows() == "" {
			t.Fatal("the restore has ended")
		}
		third = third.restarted()
		time.Sleep(30 * time.Second)
		if result := third.awaitResult(); len(result.Lost)+len(result.Failed) > 0 {
			t.Errorf("result %+v", result)
		}
		third.wantOffsets("orders", 0, takenRecords)
		third.wantOffsets("news", 0, 20)
	})
}
