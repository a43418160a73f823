package publish

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/clustertest"
)

// inWorld runs a test in a new world.
func inWorld(t *testing.T, test func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		test(t, w)
	})
}

// pass lets time pass, and all nodes learn the metadata.
func (w *world) pass(d time.Duration) {
	w.refresh()
	w.saved.Store(w.meta.Image())
	time.Sleep(d)
	synctest.Wait()
}

// TestUncleanElection: a leader that lacks published records publishes its own from there on.
func TestUncleanElection(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.produce(0, 20, 0)
		w.pass(time.Minute)
		w.logs[0].Committed, w.times[0] = w.logs[0].Committed[:12], w.times[0][:12] // the others are lost
		w.elect(0, w.nodes[2])
		w.produce(0, 5, 0)
		w.pass(time.Minute)
		id := kafka.TopicPartition{Topic: topicID}
		for _, c := range w.read() {
			for _, e := range c.Entries {
				if e.Partition == id && e.LeaderEpoch == 1 && e.Start != 12 {
					t.Errorf("the new leader published %+v", e)
				}
			}
			if c.Node != 2 {
				continue
			}
			for at, value := range c.records[id] {
				if value != w.logs[0].Committed[at] {
					t.Errorf("offset %d was published with an old record", at)
				}
				delete(c.records[id], at)
				w.logs[0].Committed[at] = ""
			}
		}
		if rest := strings.Join(w.logs[0].Committed[12:], ""); rest != "" {
			t.Errorf("records were not published: %s", rest)
		}
	})
}

// TestDamagedLeaderPublishesNothing: its log may lack records, or the outcome of transactions. It
// publishes once it is repaired.
func TestDamagedLeaderPublishesNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.leader(0).damaged.Store(true)
		w.produce(0, 20, 0)
		if w.pass(time.Minute); w.packed() != 0 {
			t.Errorf("a damaged leader has published %d records", w.packed())
		}
		w.leader(0).damaged.Store(false)
		if w.pass(time.Minute); w.packed() != 20 {
			t.Errorf("%d records are published after the repair, want 20", w.packed())
		}
	})
}

// TestFenced: once another cluster owns the directory, a node refuses records and writes nothing
// more, until publishing ends.
func TestFenced(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.produce(0, 5, 0)
		w.pass(time.Minute)
		w.owner.Store(new("other"))
		w.pass(2 * w.live.Load().RegionPublishInterval)
		before := w.bucket.Calls("create")
		w.pass(time.Hour)
		if n := w.bucket.Calls("create"); n != before {
			t.Errorf("%d packs were written to the directory of another cluster", n-before)
		}
		for _, n := range w.nodes {
			if n.refusal.Load() == nil || n.publisher.Refusal() == nil {
				t.Errorf("node %d accepts records", n.Broker)
			}
		}
		c := *w.live.Load()
		c.RegionPublishInterval = 0
		w.live.Advance(1, &c)
		w.pass(2 * pollInterval)
		for _, n := range w.nodes {
			if n.refusal.Load() != nil || n.publisher.Refusal() != nil {
				t.Errorf("node %d refuses records, though it does not publish", n.Broker)
			}
		}
	})
}

// TestSweep: the controller deletes the packs of a node that is gone once the tier has the records,
// and those of former owners of the directory.
func TestSweep(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var empty format.PackWriter
		b, err := empty.Finish("former", 5, 1, nil)
		if err == nil {
			err = w.bucket.Create(context.Background(), format.PackKey("cluster", "former", 5, 1), bytes.NewReader(b), int64(len(b)))
		}
		if err != nil {
			t.Fatal(err)
		}
		w.elect(0, w.nodes[2])
		w.produce(0, 5, 0)
		w.pass(time.Minute)
		left := func() (former, gone int) {
			for o, err := range w.bucket.List(context.Background(), "cluster/packs/", "") {
				if err != nil {
					t.Fatal(err)
				}
				switch p, _ := format.ParsePackKey(o.Key); {
				case p.Cluster == "former":
					former++
				case p.Node == 2:
					gone++
				}
			}
			return former, gone
		}
		w.nodes[2].stop()
		w.elect(0, w.nodes[0])
		if former, gone := left(); former != 1 || gone == 0 {
			t.Fatalf("%d packs of the former cluster and %d of the node", former, gone)
		}
		w.pass(30 * time.Minute)
		if former, gone := left(); former != 0 || gone == 0 {
			t.Errorf("after half an hour there are %d packs of the former cluster and %d of the node", former, gone)
		}
		w.pass(3 * time.Hour) // the new leader lets the tier upload the records
		w.pass(time.Hour)
		if _, gone := left(); gone != 0 || w.tier(0).End != 5 {
			t.Errorf("%d packs of the node are left, and the tier is %v", gone, w.tier(0))
		}
		w.nodes[2].start()
	})
}

// The packs of a replaced cluster stay until this one has saved what it took from them.
func TestSweepAfterTakeover(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ctx, pack := context.Background(), format.PackKey("cluster", "former", 5, 1)
		for key, content := range map[string]string{pack: "records", "cluster/restores/cluster.json": `{"version":1}`} {
			if err := w.bucket.Create(ctx, key, strings.NewReader(content), int64(len(content))); err != nil {
				t.Fatal(err)
			}
		}
		w.pass(40 * time.Minute)
		if _, err := w.bucket.Stat(ctx, pack); err != nil {
			t.Fatalf("before its records are saved: %v", err)
		}
		if err := restore.MarkSaved(ctx, w.bucket, "cluster", "cluster", 1); err != nil {
			t.Fatal(err)
		}
		w.pass(40 * time.Minute)
		if _, err := w.bucket.Stat(ctx, pack); err == nil {
			t.Error("the pack stays for ever")
		}
	})
}

// TestClockSetBack: a node whose clock was ahead before its last start deletes its packs as others
// do, not only when that time has come.
func TestClockSetBack(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.nodes[0].stop()
		var empty format.PackWriter
		ahead := time.Now().Add(365 * 24 * time.Hour).UnixMilli()
		b, err := empty.Finish("cluster", 0, ahead, nil)
		if err == nil {
			err = w.bucket.Create(context.Background(), format.PackKey("cluster", "cluster", 0, ahead), bytes.NewReader(b), int64(len(b)))
		}
		if err != nil {
			t.Fatal(err)
		}
		w.nodes[0].start()
		for range 120 {
			w.produce(0, 1, 0)
			w.setTier(0, 0, w.logs[0].CommittedEnd())
			w.pass(time.Minute)
		}
		if n := len(w.read()); n > 60 {
			t.Errorf("%d packs are left of two hours", n)
		}
	})
}

// TestCopyDisabled: a topic whose records are not uploaded any more does not keep packs for ever.
func TestCopyDisabled(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.produce(0, 5, 0)
		w.pass(time.Minute)
		c := *w.topic.Load()
		c.RemoteCopyDisabled = true
		w.topic.Store(&c)
		w.meta.Apply(clustertest.Configured("orders", map[string]string{"remote.log.copy.disable": "true"}))
		w.pass(3 * time.Hour)
		if n := len(w.read()); n > 0 {
			t.Errorf("%d packs are left", n)
		}
	})
}

// TestFailoverKeepsClaims: after the leader has changed, the packs still say that everything was
// published before. Without records, only the newest one would stay.
func TestFailoverKeepsClaims(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.pass(time.Minute)
		w.elect(0, w.nodes[1])
		elected := time.Now()
		w.pass(time.Minute)
		newest := time.Time{}
		for _, c := range w.read() {
			for _, e := range c.Ends {
				if at := time.UnixMilli(c.Written); c.Node == 0 && e.Partition.Partition == 0 && e.End == e.HighWatermark && at.After(newest) {
					newest = at
				}
			}
		}
		if newest.Before(elected.Add(-10 * time.Second)) {
			t.Errorf("the last leader's packs say that everything was published at %v, it led until %v", newest, elected)
		}
	})
}

// TestUnknownDecisions: the states of transactions are not all published again after a pack that
// did not know how far they were.
func TestUnknownDecisions(t *testing.T) {
	x := &progress{epoch: 1}
	start, end := x.continueDecisions([]format.PackEnd{{LeaderEpoch: 1, HighWatermark: 1}}, nil, replica.Snapshot{HighWatermark: 50})
	if start != 50 || end != 50 {
		t.Errorf("published are the offsets %d to %d, want 50 to 50", start, end)
	}
}
