package tier

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
)

// runErasing runs a test with logs that never erase anything, like disks that come back later.
func runErasing(t *testing.T, seed uint64, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed)
		defer w.close()
		w.allowErasures()
		test(w)
	})
}

func (w *world) allowErasures() {
	w.register()
	raised := &pb.LevelRaised{Level: int32(compat.Newest)}
	w.controller.Apply(&pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: raised}})
	w.refresh()
	w.connected = true
	for _, n := range w.nodes {
		n.restart()
	}
}

func (w *world) eraseAt(offset kafka.Offset) {
	offsets := erased.ListOf(erased.Range{From: offset, End: offset + 1, Epoch: erased.AnyEpoch}).Pack()
	cmd := &metadata.Erase{Partitions: []metadata.ErasedPartition{{Partition: w.id, Offsets: offsets}}}
	for i := range cmd.Request {
		cmd.Request[i] = byte(w.rng.Uint32())
	}
	w.must(w.controller.Execute(metadata.ChangeErasures{Erase: cmd}))
}

// completeErasures completes those that no node waits for, and checks all objects.
func (w *world) completeErasures() {
	w.refresh()
	img := w.controller.Image()
	for e := range img.PendingErasures() {
		if slices.ContainsFunc(w.nodes, func(n *testNode) bool {
			waiting, _ := n.manager.CheckErasure(img, e)
			return waiting != ""
		}) {
			continue
		}
		done := &metadata.ErasureProgress{ID: e.ID, Layout: img.ErasureLayout(e), Waiting: map[string]string{}}
		for _, place := range metadata.ErasurePlaces {
			done.Waiting[place] = ""
		}
		w.must(w.controller.Execute(metadata.ChangeErasures{Progress: done}))
		w.bucket.SetFaults(buckettest.Faults{})
		for r := range e.Offsets(w.id).All() {
			w.wantErased(r.From)
		}
	}
}

func (w *world) wantErased(offset kafka.Offset) {
	w.t.Helper()
	if keys := w.bucket.Holding(w.Committed[offset]); keys != nil {
		w.t.Fatalf("the erased offset %d is in %v", offset, keys)
	}
}

// wantRest checks that the tier has a batch for each offset, and all records that are not erased.
func (w *world) wantRest() {
	ctx, tier := w.t.Context(), w.tier()
	m, err := w.leader().manager.objectsIn(ctx, w.id, tier, 0, tier.End)
	w.must(err)
	next, gone := kafka.Offset(0), w.controller.Image().Erased(w.id)
	for _, o := range m.Objects {
		s, err := format.OpenStored(bucket.NewReader(ctx, w.bucket, o.Key), o.Size)
		w.must(err)
		batches, _, err := s.ReadCopy(nil, o.Start, 1<<20, o.End, true)
		w.must(err)
		for b, err := range record.Batches(batches) {
			w.must(err)
			if listed := gone.Overlaps(next, next+1); b.BaseOffset() != next || listed != (b.Count() == 0) ||
				!listed && clustertest.Value(w.t, b) != w.Committed[next] {
				w.t.Fatalf("offset %d is wrong in %s", next, o.Key)
			}
			next++
		}
	}
	if next != w.CommittedEnd() {
		w.t.Fatalf("the tier ends at %d of %d", next, w.CommittedEnd())
	}
}

func TestUploadLeavesOutErasedRecords(t *testing.T) {
	runErasing(t, 1, func(w *world) {
		w.produce(3, 0)
		w.backup.Store(w.controller.Image())
		w.eraseAt(1)
		w.refresh()
		for range 2 {
			time.Sleep(time.Minute)
			w.completeErasures()
		}
		if !w.controller.Image().Erasure(1).Complete() || w.tier().End > 0 {
			w.t.Fatal("the erasure should be complete before the upload")
		}
		if !w.backup.Load().HasErased() {
			w.t.Error("a restore would lack the list")
		}
		w.addObjects(1)
		w.wantErased(1)
		w.wantRest()
	})
}

// Leaders change and restart, some do not know of an erasure yet, the bucket fails, and commits
// take effect long after they have timed out.
func TestErasureHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 6, 2) {
		runErasing(t, seed, func(w *world) {
			w.t.Logf("seed %d", seed)
			w.controller.setUnsure(0.3)
			w.produce(5, 0)
			for range 60 {
				switch n := w.nodes[w.rng.IntN(nodes)]; w.rng.IntN(8) {
				case 0, 1:
					w.produce(1+w.rng.IntN(20), 0)
				case 2:
					w.elect(n)
				case 3:
					n.restart()
				case 4:
					w.bucket.SetFaults(buckettest.Faults{TimeoutAfter: 10 * time.Second, Lost: 0.2, Half: 0.1,
						DelayMax: time.Duration(w.rng.Int64N(int64(20 * time.Second)))})
				case 5:
					w.deleteLocally()
				default:
					w.eraseAt(w.CommittedEnd() - 1 - kafka.Offset(w.rng.Int64N(min(int64(w.CommittedEnd()), 40))))
				}
				time.Sleep(time.Duration(w.rng.Int64N(int64(10*time.Second) << w.rng.IntN(6))))
				w.completeErasures()
			}
			w.controller.setUnsure(0)
			w.bucket.SetFaults(buckettest.Faults{})
			w.addObjects(1)
			for range 40 {
				time.Sleep(time.Minute)
				w.completeErasures()
			}
			for e := range w.controller.Image().PendingErasures() {
				waiting, _ := w.nodes[0].manager.CheckErasure(w.controller.Image(), e)
				w.t.Fatalf("erasure %d is not complete: %s", e.ID, waiting)
			}
			w.wantRest()
		})
	}
}

// A node that does not know whether its commit has taken effect keeps the replacement.
func TestSweepSparesReplacementInDoubt(t *testing.T) {
	runErasing(t, 1, func(w *world) {
		w.addObjects(1)
		for _, n := range w.nodes {
			n.stop()
		}
		w.eraseAt(0)
		w.refresh()
		n, ctx := w.leader(), w.t.Context()
		_, epoch, _ := n.Leader()
		r := &pass{progress: &progress{}, m: n.manager, p: n, id: w.id, epoch: epoch, config: n.Config(), log: n.Local}
		_, objects, err := r.objectsOf(ctx, w.tier())
		w.must(err)
		w.must(r.writeErased(ctx, objects[0]))
		w.must(r.sweep(ctx))
		w.must(r.dropRetired(ctx))
		w.must(r.commitErased(ctx, objects))
		w.wantRest()
	})
}

// A restore uses the pinned manifest, so its objects have to stay until a cut ends the pin.
func TestErasureWaitsForPin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.addObjects(1)
		w.expectCuts()
		w.allowErasures()
		w.backup.Store(w.controller.Image())
		w.produce(2, 0)
		w.transact()
		_, err := w.leader().Seal()
		w.must(err)
		w.pack()
		w.full.Store(true)
		w.awaitPin()
		w.eraseAt(0)
		w.eraseAt(2)
		pass := func() {
			for range 20 {
				w.backup.Store(w.controller.Image())
				w.completeErasures()
				time.Sleep(time.Minute)
			}
		}
		pass()
		img := w.controller.Image()
		waiting, _ := w.leader().manager.CheckErasure(img, img.Erasure(1))
		if !strings.Contains(waiting, "restores need its objects") || w.bucket.Holding(w.Committed[0]) == nil {
			t.Fatalf("the pinned object is gone, or the receipt waits for %q", waiting)
		}
		w.full.Store(false)
		w.leader().manager.BeginCut()()
		if pass(); w.controller.Image().PendingErasureCount() > 0 || w.bucket.Holding(w.Committed[1]) == nil {
			t.Error("an erasure is pending, or has taken a neighbour")
		}
	})
}
