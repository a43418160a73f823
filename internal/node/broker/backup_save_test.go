//go:build integration

package broker

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
)

// rarely keeps nodes from saving anything by themselves after their start.
const rarely = "backup.interval.ms=3600000"

// startOn starts a node whose bucket is in memory, and waits for its first backup.
func startOn(t *testing.T, b bucket.Bucket, set ...string) *testNode {
	t.Helper()
	n := newNode(load(t, t.TempDir(), append(set, "bucket=file:///unused", rarely)...), vfs.OS{})
	n.deps.Bucket = b
	if err := n.Start(t.Context()); err != nil {
		t.Fatalf("start: %v\n%s", err, n.log)
	}
	testkit.Eventually(t, "the first backup", func() bool { return n.backups.Saved() > 0 })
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
	t.Parallel()
	ctx, b := testkit.Context(t, time.Minute), buckettest.NewMem(clock.System{}, 1)
	n := startOn(t, b)
	client := closing(t, n)
	tieredTopic(t, client, "orders", 1)
	produceAll(t, client, "orders", 0, 10)
	before := n.Image().Offset()
	if err := n.uploads.FlushTopic(ctx, n.Image().Topic("orders")); err != nil {
		t.Fatal(err)
	}
	if saved := n.backups.Saved(); saved <= before {
		t.Errorf("the backup has the metadata up to %d, the upload follows %d", saved, before)
	}
	produceAll(t, client, "orders", 10, 15)
	commitAt(ctx, t, kadm.NewClient(client), "readers", "orders", 7)
	client.Close()
	n.stop(t)
	plan, err := n.backups.Plan(ctx, n.Image().ClusterID())
	if err != nil || plan.Records != 10 || plan.Groups != 1 || len(plan.Lost) != 1 || plan.Lost[0].To != 15 || n.backups.Saved() != n.Image().Offset() {
		t.Errorf("plan after the stop: %+v, %v, want 10 records, a group, and 5 lost records", plan, err)
	}
}

// A new topic is saved long before the next regular backup, so that a restore can name it.
func TestNewTopicIsSaved(t *testing.T) {
	t.Parallel()
	ctx, n := testkit.Context(t, time.Minute), startOn(t, buckettest.NewMem(clock.System{}, 1))
	defer n.stop(t)
	if _, err := kadm.NewClient(closing(t, n)).CreateTopic(ctx, 1, 1, nil, "local"); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "a plan with the topic", func() bool {
		plan, err := n.backups.Plan(ctx, n.Image().ClusterID())
		return err == nil && len(plan.Empty) == 1
	})
}

// A bucket that does not answer neither keeps a node from stopping nor uses up its time for that.
func TestStopWithoutBucket(t *testing.T) {
	t.Parallel()
	b := buckettest.NewMem(clock.System{}, 1)
	n := startOn(t, b)
	b.SetFaults(buckettest.Faults{Timeout: 1, TimeoutAfter: time.Hour})
	ctx := testkit.Context(t, 6*time.Second)
	if err := n.Close(ctx); err != nil || ctx.Err() != nil {
		t.Errorf("close: %v, %v", err, ctx.Err())
	}
	if !strings.Contains(n.log.String(), "stopping without a complete backup") {
		t.Errorf("the log does not name the missing backup:\n%s", n.log)
	}
}

// The first node that stops lets all nodes save: the last ones have no quorum any more.
func TestStopOfClusterSaves(t *testing.T) {
	t.Parallel()
	const groups = 12
	c := newCluster(t, 3, "bucket=file:///bucket", rarely)
	client, ctx := c.client(), testkit.Context(t, time.Minute)
	tieredTopic(t, client, "orders", 3)
	for i := range groups {
		commitAt(ctx, t, kadm.NewClient(client), fmt.Sprint("group-", i), "orders", 0)
	}
	client.Close()
	last := c.nodes[2]
	c.stop(0)
	plan, err := last.backups.Plan(ctx, last.Image().ClusterID())
	if err != nil || plan.Topics != 1 || plan.Groups != groups {
		t.Errorf("plan %+v, %v, want a topic and %d groups", plan, err, groups)
	}
}
