package survivors_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/survivors"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
)

const backupInterval = 3 * time.Second

func withBucket() []string {
	return []string{"bucket=file:///bucket", "backup.interval.ms=3000"}
}

// objects returns the content of the bucket.
func (c *cluster) objects() map[string]string {
	all := map[string]string{}
	for o, err := range c.Bucket.List(c.ctx(), "", "") {
		c.must(err)
		content, err := bucket.ReadAll(c.ctx(), c.Bucket, o.Key, 1<<30)
		c.must(err)
		all[o.Key] = string(content)
	}
	return all
}

func (c *cluster) awaitOwner(id int) {
	c.T.Helper()
	testkit.Eventually(c.T, "the cluster may use the bucket", func() bool { return c.node(id).Backups.Fenced() == nil })
}

func (c *cluster) flush(id int, topic string) {
	c.T.Helper()
	c.awaitOwner(id)
	c.must(c.node(id).Uploads.FlushTopic(c.ctx(), c.node(id).Image().Topic(topic)))
}

// The bucket has metadata, records and schemas that the survivor has missed, and the survivor has
// other records at the same offsets.
func TestBucketIsAhead(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, append(withBucket(), nodetest.WithRegistry)...)
		c.create("tiered", []int32{1, 2, 3}, "remote.storage.enable=true")
		c.produce(1, "tiered", 0, 5)
		c.flush(1, "tiered")
		time.Sleep(2 * backupInterval)
		c.diverge("tiered", 2, 3)
		c.produce(2, "tiered", 5, 25)
		c.flush(2, "tiered")
		c.create("late", []int32{2, 3}, "remote.storage.enable=true")
		c.produce(2, "late", 0, 7)
		c.flush(2, "late")
		c.produce(2, "orders", 10, 14)
		schema := nodetest.RegistryOf(t, c.node(2)).Register("s", 1)
		time.Sleep(2 * backupInterval)
		c.crash(2, 3)
		time.Sleep(2 * backupInterval)

		report := c.recover(1)
		wantListed(t, report, "late", "none, node 1, end 7")
		if p := wantListed(t, report, "orders", "behind, node 1, end 10"); p.Reached != 14 {
			t.Errorf("orders has reached offset %d", p.Reached)
		}
		c.start(1)
		c.wantRecords(1, "tiered", 25)
		c.wantRecords(1, "late", 7)
		c.flush(1, "late")
		nodetest.RegistryOf(t, c.node(1)).WantID(schema, 1)
	})
}

// The old majority returns where it cannot reach the survivor, which has not even started.
func TestOldMajorityCannotWriteTheBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, append(withBucket(), "backup.enable=true")...)
		time.Sleep(4 * backupInterval)
		directory := c.node(1).Image().BucketDirectory()
		objects := func() map[string]string {
			all := c.objects()
			maps.DeleteFunc(all, func(key, _ string) bool { return !strings.HasPrefix(key, directory) })
			return all
		}
		c.crash(1, 2, 3)
		time.Sleep(2 * backupInterval)
		c.recover(1)
		c.wantRefused(2, naming(), "already recovered")

		before := objects()
		c.start(2, 3)
		c.create("zombie", []int32{2, 3})
		time.Sleep(5 * backupInterval)
		if err := c.node(2).Backups.Fenced(); !errors.Is(err, ownership.ErrSuperseded) {
			t.Errorf("the old nodes are not fenced: %v", err)
		}
		c.Stop(1)
		c.Stop(2)
		if !maps.Equal(before, objects()) {
			t.Error("the old nodes have changed the bucket")
		}
		c.start(1)
		c.wantRecords(1, "orders", 10)
		c.flush(1, "orders")
	})
}

// The survivor is only cut off from a majority that works.
func TestMajorityAnswersThroughTheBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, withBucket()...)
		c.crash(1)
		c.adjust = func(n *nodetest.Node) { n.Deps.Dial = simnet.Loopback().Dial }
		for range 5 {
			time.Sleep(backupInterval + backupInterval/5)
			c.wantRefused(1, naming(), "may still be running")
		}
	})
}

// The old majority has never stopped, and reaches the bucket again while the claims of the
// survivor, which has crashed, are provisional.
func TestRunningMajorityCannotTakeTheBucketBack(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := stoppedCluster(t, 3, withBucket()...)
		var cut atomic.Bool
		c.adjust = func(n *nodetest.Node) { n.Deps.Bucket = cutBucket{n.Deps.Bucket, &cut} }
		c.begin()
		c.crash(1)
		time.Sleep(3 * backupInterval)
		cut.Store(true)
		time.Sleep(2 * backupInterval)
		c.adjust = func(n *nodetest.Node) { n.Deps.Dial = simnet.Loopback().Dial }
		c.recover(1)
		cut.Store(false)
		c.start(1)
		time.Sleep(time.Second)
		if c.node(1).Backups.Deletable() != 0 {
			t.Error("the survivor's claims are not provisional")
		}
		for range 5 {
			for _, id := range []int{2, 3} {
				if err := c.node(id).Backups.Confirm(c.ctx()); !errors.Is(err, ownership.ErrSuperseded) {
					t.Fatalf("node %d is not fenced: %v", id, err)
				}
			}
			time.Sleep(backupInterval)
		}
		c.awaitOwner(1)
	})
}

// cutBucket refuses new objects while cut is set.
type cutBucket struct {
	bucket.Bucket
	cut *atomic.Bool
}

func (b cutBucket) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if b.cut.Load() {
		return errors.New("the bucket is unreachable")
	}
	return b.Bucket.Create(ctx, key, content, size)
}

func TestWrongBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, append(withBucket(), "backup.enable=true")...)
		time.Sleep(2 * backupInterval)
		c.flush(1, "orders")
		c.crash(1)
		c.produce(2, "orders", 10, 15)
		time.Sleep(4 * backupInterval)
		c.crash(2, 3)
		right := c.Bucket
		c.Bucket = buckettest.NewMem(clock.System{}, 0)
		c.wantRefused(1, naming(), "has no backup")
		c.Configs[0].Bucket = ""
		c.wantRefused(1, naming(), "settings name none")

		_, err := c.command(1, survivors.Request{WithoutBucket: true})
		c.must(err)
		c.Bucket = right
		c.Configs[0].Bucket = c.Configs[1].Bucket
		c.start(1)
		c.wantRecords(1, "orders", 10)
		c.must(c.node(1).Backups.Claim(c.ctx(), false))
		c.flush(1, "orders")
	})
}

func TestBackupHasMoreRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, append(withBucket(), "backup.enable=true")...)
		c.crash(1)
		c.produce(2, "orders", 10, 15)
		time.Sleep(6 * backupInterval)
		c.crash(2, 3)
		time.Sleep(2 * backupInterval)
		before := c.objects()
		c.wantRefused(1, survivors.Request{DryRun: true}, "orders/0 that no survivor has")
		c.wantRefused(1, naming(), "orders/0 that no survivor has")
		if !maps.Equal(before, c.objects()) {
			t.Error("a refused recovery has changed the bucket")
		}
		_, err := c.command(1, survivors.Request{DiscardBackup: true})
		c.must(err)
		c.start(1)
		c.wantRecords(1, "orders", 10)
		c.flush(1, "orders")
	})
}

// The survivor has all records, and the offset of one group, but has missed a later commit.
func TestBackupHasLaterOffsets(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, append(withBucket(), "backup.enable=true")...)
		commit := func(offset int64) {
			var offsets kadm.Offsets
			offsets.AddOffset("orders", 0, offset, -1)
			c.must(c.admin().CommitAllOffsets(c.ctx(), "billing", offsets))
			time.Sleep(6 * backupInterval)
		}
		commit(4)
		c.crash(1)
		commit(7)
		c.crash(2, 3)
		time.Sleep(2 * backupInterval)
		if _, err := c.command(2, survivors.Request{DryRun: true}); err != nil {
			t.Errorf("a survivor that has the commit: %v", err)
		}
		c.wantRefused(1, survivors.Request{DryRun: true}, "offsets of the group billing")
		c.wantRefused(1, naming(), "offsets of the group billing")
		report, err := c.command(1, survivors.Request{DiscardBackup: true})
		c.must(err)
		if got := fmt.Sprint(report.BackupOffsets); got != "[{billing orders 0 7}]" {
			t.Errorf("the report lists the offsets %s", got)
		}
	})
}

// The backup of a recovered cluster has its records, not those that the lost nodes had at the same
// offsets.
func TestRestoreAfterRecovery(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCluster(t, 3, append(withBucket(), "backup.enable=true")...)
		transact := func() {
			client := c.Client(kgo.TransactionalID("t"))
			defer client.Close()
			c.must(client.BeginTransaction())
			nodetest.MustProduce(t, client, &kgo.Record{Topic: "paid", Value: []byte(time.Now().String())})
			c.must(client.EndTransaction(c.ctx(), kgo.TryCommit))
			time.Sleep(6 * backupInterval)
		}
		c.create("paid", []int32{1, 2, 3})
		transact()
		c.crash(1)
		c.produce(2, "orders", 100, 130)
		transact()
		c.crash(2, 3)
		time.Sleep(2 * backupInterval)
		_, err := c.command(1, survivors.Request{DiscardBackup: true})
		c.must(err)
		c.start(1)
		c.produce(1, "orders", 10, 20)
		transact()
		directory := c.node(1).Image().BucketDirectory()
		c.crash(1)

		c.Add(withBucket()...)
		c.start(4)
		c.must(c.node(4).Controller.SetConfig(c.ctx(), metadata.SetConfig{
			Resource: metadata.Resource{Type: metadata.BrokerResource}, Base: c.node(4).Image().Offset(),
			Values: map[string]*string{metadata.BucketDirectoryKey: &directory},
		}, false))
		testkit.Eventually(t, "the restore ends", func() bool {
			img := c.node(4).Image()
			return img.Topic("orders") != nil && img.Follows() == ""
		})
		c.wantRecords(4, "orders", 20)
		nodetest.ConsumeSet(t, c.Client(kgo.ConsumeTopics("paid"), kgo.FetchIsolationLevel(kgo.ReadCommitted())), 2)
		if img := c.node(4).Image(); string(img.Lineage()) != img.ClusterID() {
			t.Errorf("the restored cluster has the lineage %s", img.Lineage())
		}
	})
}

// An object beyond a gap has the only copy of its records. It stays when its offsets are reused.
func TestSkippedObjectsStay(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, withBucket()...)
		c.create("tiered", []int32{2, 3, 1}, "remote.storage.enable=true")
		c.produce(2, "tiered", 0, 5)
		c.flush(2, "tiered")
		time.Sleep(2 * backupInterval)
		c.crash(1)
		time.Sleep(2 * backupInterval)
		saved := c.objects()
		for _, from := range []int{5, 10} {
			c.produce(2, "tiered", from, from+5)
			c.flush(2, "tiered")
		}
		c.crash(2, 3)
		var skipped string
		for key := range c.objects() {
			name, _ := format.ParseKey(key)
			if _, old := saved[key]; !old && name.Start == 10 {
				skipped = key
			} else if !old { // the later backups, and the first upload
				c.must(c.Bucket.Delete(c.ctx(), key))
			}
		}
		time.Sleep(2 * backupInterval)
		if notes := fmt.Sprint(c.recover(1).Notes); !strings.Contains(notes, "are not used") {
			t.Fatalf("the notes are %s", notes)
		}
		c.start(1)
		c.produce(1, "tiered", 5, 20)
		c.flush(1, "tiered")
		for range 7 { // until the first listing, and the backups that deletions wait for
			time.Sleep(10 * time.Minute)
			c.must(c.node(1).Backups.SaveAll(c.ctx()))
		}
		if _, err := c.Bucket.Stat(c.ctx(), skipped); err != nil {
			t.Error(err)
		}
	})
}
