package tier

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/testing/clustertest"
)

// transact appends a transaction of one record, and its marker.
func (w *world) transact() {
	leader, epoch := w.leader(), w.controller.Image().Partition(w.id).LeaderEpoch
	b, id := record.NewBuilder(), kafka.ProducerID(7+leader.LogEnd())
	b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = id, 0, 0, true
	b.Add(time.Now().UnixMilli(), nil, []byte("value"))
	marker := record.AppendEndTransaction(nil, id, 1, record.EndTransaction{Type: record.ControlCommit}, time.Now().UnixMilli())
	for _, batch := range [][]byte{b.Build(), marker} {
		if _, err := leader.Local.Append(batch, epoch, record.FromCoordinator); err != nil {
			w.t.Fatal(err)
		}
	}
	w.replicate(leader.LogEnd())
}

// pack tells the leader that the packs have all committed records.
func (w *world) pack() {
	packs := coverage.Packs{State: coverage.Current, End: w.CommittedEnd()}
	w.leader().manager.Published(map[kafka.TopicPartition]coverage.Packs{w.id: packs})
}

// With cuts, a segment with transactions waits for one that began after them, however long.
func TestTransactionsWaitForCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.expectCuts()
		early := w.leader().manager.BeginCut()
		w.transact()
		if _, err := w.leader().Seal(); err != nil {
			t.Fatal(err)
		}
		early()
		time.Sleep(time.Minute)
		written := w.leader().manager.BeginCut()
		if time.Sleep(2 * unpublishedMax); w.tier().End != 0 {
			t.Error("the end of a transaction is in the tier before it is in a cut")
		}
		reason := func() string {
			status, _ := w.leader().manager.Status(w.leader().ID())
			return status.reason()
		}
		if reason() != uncutReason {
			t.Errorf("a flush would fail with %q", reason())
		}
		written()
		if time.Sleep(5 * time.Second); w.tier().End != w.CommittedEnd() {
			t.Errorf("the tier ends at offset %d of %d", w.tier().End, w.CommittedEnd())
		}
		if reason() == uncutReason {
			t.Error("the partition still reports that it waits for a cut")
		}
	})
}

// TestTransactionsArePublishedFirst: a second region must not find the end of a transaction in the
// tier before all nodes have published what belongs to it.
func TestTransactionsArePublishedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		c := *w.live.Load()
		c.RegionPublishInterval = 5 * time.Second
		w.live.Advance(1, &c)
		w.leader().manager.Publishes(true)
		uploaded := func(within time.Duration) bool {
			end, err := w.leader().Seal()
			if err != nil {
				t.Fatal(err)
			}
			for began := time.Now(); time.Since(began) < within; time.Sleep(100 * time.Millisecond) {
				if w.tier().End == end {
					return true
				}
			}
			return false
		}
		w.produce(3, 0)
		if !uploaded(5 * time.Second) {
			t.Error("records without transactions wait")
		}
		w.transact()
		if uploaded(2 * c.RegionPublishInterval) {
			t.Error("the end of a transaction is in the tier before it is published")
		}
		if !uploaded(5 * time.Second) {
			t.Errorf("the tier still ends at offset %d", w.tier().End)
		}
		if w.tier().End != w.CommittedEnd() {
			t.Errorf("the tier ends at offset %d of %d", w.tier().End, len(w.Committed))
		}

		w.leader().manager.Publishes(false)
		w.transact()
		if uploaded(time.Minute) {
			t.Error("the end of a transaction is in the tier while the node cannot publish")
		}
		w.leader().manager.Publishes(true)
		if uploaded(2 * c.RegionPublishInterval) {
			t.Error("the end of a transaction is in the tier before the other nodes can publish again")
		}
		if !uploaded(5 * time.Second) {
			t.Error("the segment still waits, although the node publishes")
		}
	})
}

func (w *world) expectCuts() {
	c := *w.live.Load()
	c.RegionPublishInterval = 5 * time.Second
	w.live.Advance(1, &c)
	w.controller.Apply(&pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(compat.Cuts.Level)}}},
		clustertest.Created(kafka.TransactionStateTopic, kafka.TopicID{8}, nil, clustertest.InSync(1, 0)...))
	w.leader().Learn()
}

// Without space there is no cut, and without uploads no space. So the segments are uploaded, but
// the published tier and its manifest stay as they were until a cut, also under the next leader.
func TestFullDiskEndsTheWaitForCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		seal := func() {
			w.transact()
			if _, err := w.leader().Seal(); err != nil {
				t.Fatal(err)
			}
		}
		seal()
		time.Sleep(time.Minute)
		before := w.tier()
		w.expectCuts()
		w.full.Store(true)
		seal()
		if time.Sleep(time.Minute); w.tier() != before {
			t.Fatal("the segment has not waited for the packs")
		}
		w.leader().manager.BeginCut()()
		time.Sleep(time.Minute)
		before = w.tier()
		seal()
		w.pack()
		if time.Sleep(overdueCut); w.tier() != before {
			t.Error("the segment has not waited for a cut that is due")
		}
		if time.Sleep(time.Minute); w.tier().End != w.CommittedEnd() {
			t.Errorf("the tier ends at offset %d of %d", w.tier().End, w.CommittedEnd())
		}
		pinned := func() bool {
			_, err := w.bucket.Stat(t.Context(), format.ManifestKey(w.controller.Image().BucketDirectory(), w.id, before.Manifest))
			return err == nil
		}
		// Replaced manifests are deleted within an hour, and abandoned ones by the second sweep.
		for _, wait := range []time.Duration{time.Hour, sweepSpread + sweepInterval + time.Hour} {
			if time.Sleep(wait); w.controller.Image().PublishedTier(w.id) != before || !pinned() {
				t.Fatalf("the published tier is %v, want %v; its manifest exists: %v", w.controller.Image().PublishedTier(w.id), before, pinned())
			}
			w.leader().restart()
		}
		time.Sleep(time.Minute)
		w.leader().manager.BeginCut()()
		if time.Sleep(time.Hour); w.tier().Pin.Set || pinned() {
			t.Errorf("after a cut, the pin is %+v; its manifest exists: %v", w.tier().Pin, pinned())
		}
	})
}
