package nodes

import (
	"errors"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/ownership"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A cluster from which another one was restored by mistake says so. Once that one has stopped, it
// can take its directory back, with the records that it has acknowledged meanwhile.
func TestTakeBackAfterRestore(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		d := newDoomed(t)
		nodetest.CreateTiered(t, d.client, "orders", 1)
		d.upload("orders", 0, 10)
		d.must(d.Backups.SaveAll(d.ctx))
		mistaken, _, _ := d.successor()
		mistaken.upload("orders", 100, 130)
		mistaken.awaitSaved()
		mistaken.must(mistaken.Backups.SaveAll(d.ctx))

		if err := d.Backups.Confirm(d.ctx); !errors.Is(err, ownership.ErrFenced) {
			t.Fatalf("after the restore: %v", err)
		}
		if problems := d.BucketProblems(); len(problems) != 1 || !strings.Contains(problems[0], "chronik tier claim") {
			t.Errorf("problems %q, want one with the next step", problems)
		}
		nodetest.ProduceAll(t, d.client, "orders", 10, 20)
		if err := d.Backups.Claim(d.ctx, false); err == nil || !strings.Contains(err.Error(), "stop its nodes") {
			t.Fatalf("claim while the other cluster runs: %v", err)
		}
		mistaken.kill()
		often := *d.Live.Load()
		often.BackupInterval = 100 * time.Millisecond
		d.Live.Advance(math.MaxInt64, &often)
		testkit.Eventually(t, "the claim", func() bool { return d.Backups.Claim(d.ctx, false) == nil })
		if problems := d.BucketProblems(); len(problems) > 0 {
			t.Errorf("problems after the claim: %q", problems)
		}
		d.upload("orders", 20, 25)
		d.must(d.Backups.SaveAll(d.ctx))
		d.kill()

		next, _, result := d.successor()
		defer next.kill()
		if next.wantRecords("orders", 25); len(result.Lost) > 0 {
			t.Errorf("lost: %s", lostOf(result))
		}
	})
}

// After the claim, a restore gets neither the schemas nor the offsets of the mistaken cluster, even
// if the original has no schemas that would replace them, and its first claim is interrupted.
func TestRestoreAfterTakeBack(t *testing.T) {
	for _, subjects := range []string{`["own"]`, `[]`} {
		nodetest.Sub(t, subjects, func(t *testing.T) {
			set := []string{nodetest.WithRegistry, "backup.interval.ms=1000"}
			var refused atomic.Value
			c := startRefused(t, compat.Newest, &refused, set...)
			c.create("a")
			if subjects != `[]` {
				nodetest.RegistryOf(t, c.Node).Register("own", 1)
			}
			time.Sleep(5 * time.Second)
			directory := c.Image().BucketDirectory()
			mistaken := newCopying(t, c.bucket, append(set, fewShards, "node.id=2")...)
			runRestore(c.ctx, t, mistaken.Node, directory)
			nodetest.RegistryOf(t, mistaken.Node).Register("trial", 2)
			commitAt(c.ctx, t, mistaken.adm, "trial", "a", 0)
			time.Sleep(10 * time.Second)
			mistaken.Stop(t)
			time.Sleep(5 * time.Second)
			refused.Store(ownership.SchemasElement)
			if c.Backups.Claim(c.ctx, false) == nil {
				t.Error("the claim hides a failure of the bucket")
			}
			refused.Store("")
			c.must(c.Backups.Claim(c.ctx, false))
			time.Sleep(5 * time.Second)
			c.Stop(t)

			next := newCopying(t, c.bucket, append(set, fewShards)...)
			runRestore(c.ctx, t, next.Node, directory)
			time.Sleep(5 * time.Second)
			nodetest.RegistryOf(t, next.Node).Want("GET", "/subjects?deleted=true", "", subjects)
			next.wantGroups("after the restore", "")
		})
	}
}

// A copy of the cluster's disks has saved schemas in a later leader epoch. Only the current leader
// may outdo them.
func TestSchemasOfAnotherHistory(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, compat.Newest, nodetest.WithRegistry)
		registry, archive := nodetest.RegistryOf(t, c.Node), c.Backups.Schemas()
		registry.Register("own", 1)
		savedSchemas(t, c.Node, "f1_")
		topic := c.Image().Topic(metadata.SchemasTopic)
		epoch := topic.Partitions.At(0).LeaderEpoch
		c.must(archive.Save(c.ctx, topic.ID, epoch+2, 9, nil))
		foreign, err := archive.Newest(c.ctx)
		c.must(err)
		c.must(archive.Save(c.ctx, topic.ID, epoch+1, 9, nil))
		if newest, err := archive.Newest(c.ctx); err != nil || newest != foreign {
			t.Errorf("another epoch's leader has made %s the newest copy: %v", newest, err)
		}
		registry.Register("own", 2)
		savedSchemas(t, c.Node, "f2_")
	})
}

// A node that has outlived a disaster, and may be out of the operator's reach, blocks no restore.
func TestKnockIgnoresAMinority(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		lost := nodetest.NewCluster(t, 3, "bucket=file:///unused", "backup.enable=true")
		next := newCopying(t, lost.Bucket.(*buckettest.Mem))
		time.Sleep(15 * time.Second)
		survivor := int(lost.Nodes[0].Controller.Controller()) - 1
		runs := func() bool {
			life, err := next.Backups.Knock(next.ctx, lost.Nodes[survivor].Image().ClusterID())
			next.must(err)
			return life.Running
		}
		lost.Stop((survivor + 1) % 3)
		if !runs() {
			t.Error("a majority is not noticed")
		}
		lost.Stop((survivor + 2) % 3)
		time.Sleep(10 * time.Second)
		if runs() {
			t.Error("a minority counts as the running cluster")
		}
	})
}
