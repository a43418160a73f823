package nodes

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// linkedToKeeping is like linkedTo, with a target that can undo deletions.
func linkedToKeeping(t *testing.T) *linked {
	cfg := nodetest.Load(t, nodetest.Dir(t), "http.admin.tokens="+nodetest.TokenFile(t),
		"offsets.topic.num.partitions=1",
		"transaction.state.log.num.partitions=1", "bucket=file:///bucket", "backup.enable=true", "backup.keep.ms=3600000")
	target := nodetest.NewNode(t, cfg, nodetest.Disk(t))
	target.Deps.Bucket = buckettest.NewMem(clock.System{}, 0)
	if err := target.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the cluster has the keys of the file", func() bool { return target.Image().Keep() > 0 })
	return newLinked(t, target)
}

// deleteAndUndo returns the notes of the restore.
func (l *linked) deleteAndUndo() string {
	l.t.Helper()
	l.target.Change(l.t, "DELETE /v1/topics/orders", "")
	v := l.target.Change(l.t, "POST /v1/topics", `{"name":"orders","restore_of":"orders"}`)
	testkit.Eventually(l.t, "the topic is loaded", func() bool { return !l.target.Image().Topic("orders").Loading() })
	return strings.Join(v.Restored.Notes, "\n")
}

// A topic that was cut over can go back to the source after an undo, and stays there after another.
func TestUndoRejoinsTheLink(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedToKeeping(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.cutOver(3, "")
		l.write(l.target.Client(t), "orders", 0, 2)
		if notes := l.deleteAndUndo(); notes != "" || !l.target.Image().Link("old").Selects("orders") {
			t.Errorf("the link is %+v; notes %q", l.target.Image().Link("old"), notes)
		}
		l.done("back", orders)
		l.wantReturned(5)
		l.deleteAndUndo()
		l.wantState("orders", metadata.LinkReturned)
	})
}

// A topic that was excluded from its link on purpose comes back as an ordinary one.
func TestUndoOfAnExcludedTopic(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedToKeeping(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 3)
		l.create("")
		l.awaitEnd("orders", 0, 3)
		testkit.Eventually(t, "the exclusion", func() bool {
			link := *l.target.Image().Link("old")
			link.Exclude = []string{"orders"}
			return l.target.Controller.ChangeLink(l.ctx, metadata.ChangeLink{Link: "old", Put: &link}, false) == nil
		})
		if notes := l.deleteAndUndo(); !strings.Contains(notes, "not part of link old") {
			t.Errorf("the notes are %q", notes)
		}
		l.write(l.target.Client(t), "orders", 0, 1)
	})
}

// Records with a high leader epoch of the source are no reason to refuse a new copy, even once the
// source has a new topic with a low one.
func TestRecopyOfASourceWithManyElections(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		old := metadata.CreateTopic{Name: "orders", ID: [16]byte{7}, Partitions: 1, ReplicationFactor: 1,
			Tiers: []metadata.Tier{{LeaderEpoch: 3 * metadata.LinkEpochs}}}
		if err := l.source.Controller.CreateTopics(l.ctx, []metadata.CreateTopic{old}, false)[0].Err; err != nil {
			t.Fatal(err)
		}
		l.write(l.there, "orders", 0, 3)
		l.create("")
		l.awaitEnd("orders", 0, 3)
		l.target.Change(t, "POST /v1/links/old/resume?dry_run=true", recopyOrders)
		if _, err := l.admin.DeleteTopic(l.ctx, "orders"); err != nil {
			t.Fatal(err)
		}
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		time.Sleep(time.Second)
		l.target.Change(t, "POST /v1/links/old/resume", recopyOrders)
	})
}
