package nodes

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// rarely keeps nodes from saving anything by themselves after their start.
const rarely = "backup.interval.ms=3600000"

// startOn starts a node whose bucket is in memory, and waits for its first backup.
func startOn(t *testing.T, b bucket.Bucket, set ...string) *nodetest.Node {
	t.Helper()
	n := nodetest.NewNode(t, nodetest.Load(t, nodetest.Dir(t), append(set, "bucket=file:///unused", rarely)...), nodetest.Disk(t))
	n.Deps.Bucket = b
	if err := n.Start(t.Context()); err != nil {
		t.Fatalf("start: %v\n%s", err, n.Log)
	}
	testkit.Eventually(t, "the first backup", func() bool { return n.Backups.Saved() > 0 })
	return n
}

func commitAt(ctx context.Context, t *testing.T, adm *kadm.Client, group, topic string, offset int64) {
	t.Helper()
	offsets := kadm.Offsets{}
	offsets.AddOffset(topic, 0, offset, -1)
	if err := adm.CommitAllOffsets(ctx, group, offsets); err != nil {
		t.Fatal(err)
	}
}

// A flush returns only when a backup names its objects, and a stop saves what has changed since.
func TestFlushAndStopSave(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		ctx, b := testkit.Context(t, time.Minute), buckettest.NewMem(clock.System{}, 1)
		n := startOn(t, b)
		client := n.Client(t)
		nodetest.CreateTiered(t, client, "orders", 1)
		nodetest.ProduceAll(t, client, "orders", 0, 10)
		before := n.Image().Offset()
		if err := n.Uploads.FlushTopic(ctx, n.Image().Topic("orders")); err != nil {
			t.Fatal(err)
		}
		if saved := n.Backups.Saved(); saved <= before {
			t.Errorf("the backup has the metadata up to %d, the upload follows %d", saved, before)
		}
		nodetest.ProduceAll(t, client, "orders", 10, 15)
		commitAt(ctx, t, kadm.NewClient(client), "readers", "orders", 7)
		client.Close()
		n.Stop(t)
		plan, err := n.Restores.Plan(ctx, n.Image().ClusterID())
		if err != nil || plan.Records != 10 || plan.Groups != 1 || len(plan.Lost) != 1 || plan.Lost[0].To != 15 || n.Backups.Saved() != n.Image().Offset() {
			t.Errorf("plan after the stop: %+v, %v, want 10 records, a group, and 5 lost records", plan, err)
		}
	})
}

// A new topic is saved long before the next regular backup, so that a restore can name it.
func TestNewTopicIsSaved(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		ctx, n := testkit.Context(t, time.Minute), startOn(t, buckettest.NewMem(clock.System{}, 1))
		if _, err := kadm.NewClient(n.Client(t)).CreateTopic(ctx, 1, 1, nil, "local"); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "a plan with the topic", func() bool {
			plan, err := n.Restores.Plan(ctx, n.Image().ClusterID())
			return err == nil && len(plan.Empty) == 1
		})
	})
}

// A bucket that does not answer neither keeps a node from stopping nor uses up its time for that.
func TestStopWithoutBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		b := buckettest.NewMem(clock.System{}, 1)
		n := startOn(t, b)
		b.SetFaults(buckettest.Faults{Timeout: 1, TimeoutAfter: time.Hour})
		ctx := testkit.Context(t, 6*time.Second)
		if err := n.Close(ctx); err != nil || ctx.Err() != nil {
			t.Errorf("close: %v, %v", err, ctx.Err())
		}
		if !strings.Contains(n.Log.String(), "stopping without a complete backup") {
			t.Errorf("the log does not name the missing backup:\n%s", n.Log)
		}
	})
}

// The first node that stops lets all nodes save: the last ones have no quorum any more.
func TestStopOfClusterSaves(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const groups = 12
		c := nodetest.NewCluster(t, 3, "bucket=file:///bucket", rarely)
		client, ctx := c.Client(), testkit.Context(t, time.Minute)
		nodetest.CreateTiered(t, client, "orders", 3)
		for i := range groups {
			commitAt(ctx, t, kadm.NewClient(client), fmt.Sprint("group-", i), "orders", 0)
		}
		client.Close()
		last := c.Nodes[2]
		c.Stop(0)
		plan, err := last.Restores.Plan(ctx, last.Image().ClusterID())
		if err != nil || plan.Topics != 1 || plan.Groups != groups {
			t.Errorf("plan %+v, %v, want a topic and %d groups", plan, err, groups)
		}
	})
}
