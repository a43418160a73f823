package tier

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
)

// TestEpochHistories is like TestHistories, but the cluster reaches compat.TierEpochs on the
// way. The tier's epochs must always be those of its batches, and in the end none may be missing.
func TestEpochHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 16, 4) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed)
			defer w.close()
			raiseAt := w.rng.IntN(60)
			for step := range 60 {
				if step == raiseAt {
					w.controller.Apply(&pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(compat.TierEpochs.Level)}}})
				}
				w.step()
				w.produce(w.rng.IntN(5), 0)
				time.Sleep(time.Duration(w.rng.Int64N(int64(20 * time.Second))))
				if tier := w.tier(); step < raiseAt && tier.Epochs != (metadata.TierEpochs{}) {
					t.Fatalf("seed %d: the tier has epochs below their level", seed)
				}
				if w.checkEpochs(); t.Failed() {
					t.Fatalf("seed %d, step %d", seed, step)
				}
			}
			w.setFaults(buckettest.Faults{})
			w.controller.setUnsure(0)
			w.refresh()
			time.Sleep(10 * time.Minute)
			if w.checkEpochs(); t.Failed() || w.tier().LacksEpochs() {
				t.Fatalf("seed %d: %s has the epochs %v", seed, w.tier(), w.tier().Epochs.All())
			}
		})
	}
}

// checkEpochs compares the tier's epochs with the batches in the bucket.
func (w *world) checkEpochs() {
	tier := w.tier()
	got := tier.Epochs.All()
	if len(got) == 0 {
		return
	}
	if tier.Empty() {
		w.t.Fatalf("an empty tier has the epochs %v", got)
	}
	got[0].Offset = max(got[0].Offset, tier.Start)
	var want []kafka.EpochOffset
	for _, o := range w.objects(tier) {
		if o.End <= tier.Start {
			continue
		}
		for b := w.content(o.Key)[:o.Bytes]; len(b) > 0; {
			batch, rest, err := record.Next(b)
			if err != nil {
				w.t.Fatal(err)
			}
			if n := len(want); batch.BaseOffset() >= got[0].Offset && (n == 0 || want[n-1].Epoch != batch.LeaderEpoch()) {
				want = append(want, kafka.EpochOffset{Epoch: batch.LeaderEpoch(), Offset: batch.BaseOffset()})
			}
			b = rest
		}
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("%s has the epochs %v, but its batches have %v", tier, got, want)
	}
}
