package nodes

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/remote/restore"
	"chronik/internal/remote/undo"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// forked is a cluster whose topic "orders" has ten records "both" on the nodes 2 and 3, and then
// twenty records "old" on node 3 alone, and in packs.
type forked struct {
	*copying
	cluster *nodetest.Cluster
	refuser *refusing
}

func startForked(t *testing.T, keep string, keys ...string) *forked {
	objects := buckettest.NewMem(clock.System{}, 0)
	f := &forked{refuser: &refusing{Bucket: objects}}
	f.cluster = nodetest.StoppedCluster(t, 3, "bucket=file:///bucket", fewShards, "backup.interval.ms=5000",
		"backup.enable=true", "backup.keep.ms="+keep, "http.admin.tokens="+nodetest.TokenFile(t))
	f.cluster.Bucket = f.refuser
	f.cluster.StartAll()
	f.copying = &copying{Node: f.cluster.Nodes[0], t: t, ctx: t.Context(), bucket: objects, client: f.cluster.Client()}
	f.adm = kadm.NewClient(f.client)
	f.create("orders", append(keys, "segment.ms=86400000", "min.insync.replicas=1")...)
	moved, err := f.adm.AlterPartitionAssignments(f.ctx, kadm.AlterPartitionAssignmentsReq{"orders": {0: {3, 2}}})
	f.must(errors.Join(err, moved.Error()))
	time.Sleep(15 * time.Second)
	f.put("both", 0, 10)
	f.cluster.Stop(1)
	time.Sleep(5 * time.Second)
	f.put("old", 10, 30)
	return f
}

// put writes one batch, which gets a pack of its own.
func (f *forked) put(word string, from, to int) {
	client := f.cluster.Client(kgo.ManualFlushing(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer client.Close()
	for at := from; at < to; at++ {
		client.Produce(f.ctx, &kgo.Record{Topic: "orders", Value: fmt.Appendf(nil, "<%s %d>", word, at)}, nil)
	}
	f.must(client.Flush(f.ctx))
	time.Sleep(15 * time.Second)
}

// elect loses node 3's disk, and elects node 2.
func (f *forked) elect() {
	f.cluster.Stop(2)
	f.cluster.Start(1)
	time.Sleep(20 * time.Second)
	results, err := f.adm.ElectLeaders(f.ctx, kadm.ElectLiveReplica, kadm.TopicsSet{"orders": {0: {}}})
	f.must(errors.Join(err, results["orders"][0].Err))
	time.Sleep(20 * time.Second)
}

func (f *forked) rewrite() {
	for at := 10; at < 40; at += 10 {
		f.put("new", at, at+10)
	}
}

// runs abbreviates the records of "orders", as in "both 0-9, new 20-39".
func (c *copying) runs() string {
	var all []string
	var word string
	var first, last int64
	for _, r := range stored(c.t, c.Node, "orders") {
		next, _, _ := strings.Cut(string(r.Value[1:]), " ")
		if next != word || int64(r.Offset) != last+1 {
			all, word, first = append(all, ""), next, int64(r.Offset)
		}
		last = int64(r.Offset)
		all[len(all)-1] = fmt.Sprintf("%s %d-%d", word, first, last)
	}
	return strings.Join(all, ", ")
}

func spans(all []restore.Lost) string {
	return fmt.Sprint(lists.Map(all, func(l restore.Lost) string { return fmt.Sprint(l.From, "-", l.To-1) }))
}

// wantRestore restores some remains, and compares the log, and the dry run and the result.
func (r remains) wantRestore(t *testing.T, log, missing, doubtful string) {
	t.Helper()
	c := r.start(t, "http.admin.tokens=")
	plan, err := c.Restores.Plan(c.ctx, r.directory)
	c.must(err)
	for _, result := range []*restore.Result{plan, c.restoreExactly(r.directory)} {
		if spans(result.Missing) != missing || spans(result.Doubtful) != doubtful {
			t.Errorf("missing %s and doubtful %s, want %s and %s", spans(result.Missing), spans(result.Doubtful), missing, doubtful)
		}
	}
	if got := c.runs(); got != log {
		t.Errorf("the log has %s, want %s", got, log)
	}
}

// damaged returns the remains with a wrong byte in the packs that have a text.
func (r remains) damaged(text string) remains {
	r.byKey = maps.Clone(r.byKey)
	for key, content := range r.byKey {
		if strings.Contains(key, "/packs/") {
			r.byKey[key] = bytes.Replace(content, []byte(text), []byte("?"+text[1:]), 1)
		}
	}
	return r
}

func TestRestoreAfterUncleanElection(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := startForked(t, "0")
		f.elect()
		f.remains().wantRestore(t, "both 0-9, old 10-29", "[]", "[10-29]")
		f.put("new", 10, 20)
		f.remains().wantRestore(t, "both 0-9, new 10-19", "[]", "[]")
		f.remains().damaged("<new 10>").wantRestore(t, "both 0-9", "[10-19]", "[]")
		f.put("new", 20, 40)
		f.remains().without("/packs/", "<new 10>").wantRestore(t, "both 0-9, new 20-39", "[10-19]", "[]")
	})
}

// Only a pack of the cluster's last second says that the bucket had the records. A new leader's
// first report does not.
func TestPackOfTheLastSecondProvesALoss(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true")
		c.create("orders", "segment.ms=86400000")
		c.create("news", "segment.ms=86400000")
		put := func(topic, value string) {
			client := c.Client(t, kgo.ProducerBatchCompression(kgo.NoCompression()))
			defer client.Close()
			nodetest.MustProduce(t, client, &kgo.Record{Topic: topic, Value: []byte(value)})
		}
		put("orders", "<kept 0>")
		time.Sleep(15 * time.Second)
		earlier := c.remains()
		put("orders", "<lost 1>")
		time.Sleep(15 * time.Second)
		put("news", "<last 0>")
		for len(c.bucket.Holding("<last 0>")) == 0 {
			time.Sleep(100 * time.Millisecond)
		}
		r := c.remains().withOlder(earlier, "/nodes/").without("/packs/", "<lost 1>")
		r.wantRestore(t, "kept 0-0", "[1-1]", "[]")
	})
}

// Cut-off records that were kept are not the last copy, and purged ones are gone for good.
func TestRestoreLeavesKeptCutOffOut(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := startForked(t, "86400000")
		f.elect()
		f.remains().wantRestore(t, "both 0-9", "[]", "[]")
		f.purge(undo.Restorable(f.Image())[0].Topic.String())
		time.Sleep(20 * time.Second)
		f.remains().wantRestore(t, "both 0-9", "[]", "[]")
	})
}

// The bucket has only those backups whose segment objects have the old records.
func TestRestoreWithSegmentsOfOldHistory(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := startForked(t, "0")
		f.flushTopic("orders")
		time.Sleep(15 * time.Second)
		before := f.remains()
		f.elect()
		f.rewrite()
		r := f.remains().withOlder(before, "/backups/").withOlder(before, "/topics/")
		r.wantRestore(t, "both 0-9, old 10-29", "[10-39]", "[10-29]")
	})
}

// The standby is down during the election. Its log and its copy of the metadata agree.
func TestAbsentStandbyFindsElection(t *testing.T) {
	for _, discards := range []bool{false, true} {
		nodetest.Sub(t, fmt.Sprint("discards=", discards), func(t *testing.T) {
			f := startForked(t, "86400000")
			f.flushTopic("orders")
			standby := f.follower()
			time.Sleep(10 * time.Second)
			standby.Stop(t)
			f.elect()
			f.rewrite()
			standby = startCopying(t, f.bucket, standby.Config)
			time.Sleep(20 * time.Second)
			want := "both 0-9, old 10-29"
			p := standby.stuck()
			if p == nil || !strings.Contains(fmt.Sprint(*p), "offsets 10 to 29") || standby.runs() != want {
				t.Fatalf("the standby has %s, and the problem %+v", standby.runs(), p)
			}
			if discards {
				f.must(alterCluster(f.ctx, standby.adm, metadata.DiscardsKey, "true"))
				time.Sleep(20 * time.Second)
				want = "both 0-9, new 10-39"
			}
			standby.promote()
			result := standby.awaitResult()
			if got := standby.runs(); got != want || (len(result.Doubtful) == 0) != discards {
				t.Errorf("the log has %s, want %s; doubtful %s", got, want, spans(result.Doubtful))
			}
		})
	}
}

// The standby has not seen the old records, and the new leader's first pack is lost.
func TestPromotionAfterElectionAndLostPack(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := startForked(t, "0")
		f.elect()
		f.rewrite()
		r := f.remains().without("/packs/", "<new 10>")
		standby := r.start(t, "http.admin.tokens=")
		standby.must(alterCluster(standby.ctx, standby.adm, metadata.FollowsKey, r.directory))
		time.Sleep(20 * time.Second)
		standby.promote()
		result := standby.awaitResult()
		if got := standby.runs(); got != "both 0-9, new 20-39" || spans(result.Missing) != "[10-19]" {
			t.Errorf("the log has %s, and %s is missing", got, spans(result.Missing))
		}
	})
}

// The bucket has nothing of the new leader but its election.
func TestStandbySaysThatItCannotKnow(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		f := startForked(t, "0")
		standby := f.follower()
		f.refuser.part.Store("/packs/")
		f.elect()
		waits := func() string {
			status, err := standby.Mirror.Status(f.ctx)
			f.must(err)
			return status.Behinds[0].Waits
		}
		if !strings.Contains(waits(), "has not published") {
			t.Errorf("before the next pack: %q", waits())
		}
		f.refuser.part.Store("")
		time.Sleep(30 * time.Second)
		if !strings.Contains(waits(), "region discard") {
			t.Errorf("after it: %q", waits())
		}
	})
}

// The restored cluster stores no pack. Only a report shows that an election has emptied the log,
// and that it has a new record.
func TestLostAgainAfterElectionWithoutPacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t)
		first.must(alterCluster(first.ctx, first.adm, metadata.KeepKey, "0"))
		time.Sleep(time.Minute)
		second, cluster, _ := first.restoreUnsavedOnThree(kadm.AlterPartitionAssignmentsReq{"orders": {0: {3}}})
		cluster.Stop(2)
		cluster.Disks[2] = vfstest.NewMem(0)
		cluster.Start(2)
		time.Sleep(15 * time.Second)
		elected, err := second.adm.ElectLeaders(second.ctx, kadm.ElectLiveReplica, kadm.TopicsSet{"orders": {0: {}}})
		second.must(errors.Join(err, elected["orders"][0].Err))
		time.Sleep(2 * time.Minute)
		if _, result := second.restoreFully(); spans(result.Doubtful) != "[0-39]" {
			t.Errorf("without a new record: %+v", result)
		}
		nodetest.MustProduce(t, cluster.Client(), &kgo.Record{Topic: "orders", Value: []byte("new")})
		time.Sleep(2 * time.Minute)
		third, _ := second.restoreFully()
		if got := third.served(); len(got) > 0 {
			t.Errorf("%d cut-off records are back", len(got))
		}
	})
}

// The new records are in packs that state no end, and many packs of another node follow.
func TestLostAgainWithOldUnstatedPacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		first := packedCluster(t, "remote.storage.enable=true")
		time.Sleep(time.Minute)
		places := kadm.AlterPartitionAssignmentsReq{"orders": {0: {3}}, "news": {0: {2}}}
		second, _, refuser := first.restoreUnsavedOnThree(places)
		second.bulk(5)
		storePacks(refuser, 3, 4)
		storePacks(refuser, 2, 1000)
		for range 70 {
			second.writeTen("news")
			time.Sleep(8 * time.Second)
		}
		third, _ := second.restoreFully()
		third.wantOffsets("orders", 0, takenRecords+5)
	})
}

// The first restore has found no cut, and has aborted a committed transaction.
func TestLostAgainWithoutCut(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		first := packedCluster(t)
		producer := first.transactional("writer", "orders")
		first.must(producer.BeginTransaction())
		first.must(producer.ProduceSync(first.ctx, &kgo.Record{Value: []byte("aborted")}).FirstErr())
		first.must(producer.EndTransaction(first.ctx, kgo.TryCommit))
		time.Sleep(20 * time.Second)
		for key := range first.remains().byKey {
			if strings.Contains(key, "/cuts/") {
				first.must(first.bucket.Delete(first.ctx, key))
			}
		}
		second := first.restoreUnsaved()
		second.store(2)
		third := newCopying(t, second.bucket.Clone())
		third.restoreExactly(first.Image().BucketDirectory())
		if got := third.served(); len(got) != takenRecords {
			t.Errorf("%d records are committed, want %d", len(got), takenRecords)
		}
	})
}

// The level rises between two leaders, so the bucket has both versions of packs.
func TestRestoreWithBothVersionsOfPacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Lineages.Level-1)
		c.create("orders", "segment.ms=86400000")
		c.write("orders", 0, 10)
		time.Sleep(15 * time.Second)
		c = c.restarted()
		raise := kmsg.NewPtrUpdateFeaturesRequest()
		raise.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
			{Feature: kafkaapi.LevelFeature, MaxVersionLevel: int16(compat.Lineages.Level), UpgradeType: 1},
		}
		if _, err := raise.RequestWith(c.ctx, c.client); err != nil || !c.Image().Has(compat.Lineages) {
			t.Fatalf("the level is not raised: %v", err)
		}
		c.write("orders", 10, 20)
		time.Sleep(15 * time.Second)
		next, _ := c.restoreFully()
		next.wantRecords("orders", 0, 20)
	})
}
