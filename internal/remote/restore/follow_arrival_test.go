package restore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

// A partition gets the tiers whose objects have arrived, also if the newest one is never complete.
// A lost object holds it up for an hour.
func TestTiersWaitForObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, f := following(t)
		b.wantLike(a, f)
		var arrived kafka.Offset
		f.lacks = func(_ context.Context, _ bucket.Bucket, _ string, _ kafka.TopicPartition, tier metadata.Tier, _ kafka.Offset) (string, error) {
			if tier.End > arrived {
				return "object", nil
			}
			return "", nil
		}
		at, base := kafka.TopicPartition{Topic: kafka.TopicID{1}}, [16]byte{}
		for _, step := range []struct {
			after                   time.Duration
			uploaded, arrived, want kafka.Offset
			problems                int
		}{
			{time.Second, 10, 0, 0, 0},
			{time.Second, 20, 10, 10, 0},
			{time.Second, 30, 20, 20, 0},
			{2 * arrivalUsual, 40, 20, 20, 1},
			{arrivalMax, 50, 20, 50, 0},
		} {
			time.Sleep(step.after)
			manifest := [16]byte{byte(step.uploaded)}
			err := a.Execute(metadata.ChangeTier{Partition: at, LeaderEpoch: a.Image().Partition(at).LeaderEpoch, Base: base, Tier: metadata.Tier{End: step.uploaded, Manifest: manifest}})
			base, arrived = manifest, step.arrived
			mustDo(t, err, a.step(1), f.Read(t.Context()))
			failed, err := f.Copy(t.Context())
			if tier := b.Image().Partition(at).Tier; err != nil || len(failed) != step.problems || tier.End != step.want {
				t.Errorf("%+v: tier %+v, %q, %v", step, tier, failed, err)
			}
		}
	})
}

// A promotion ends transactions according to the tiers, so objects that arrive after its first step
// change nothing.
func TestTiersStayAfterTakeOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, f := following(t)
		b.wantLike(a, f)
		ctx, at, missing := t.Context(), kafka.TopicPartition{Topic: kafka.TopicID{1}}, "object"
		f.lacks = func(context.Context, bucket.Bucket, string, kafka.TopicPartition, metadata.Tier, kafka.Offset) (string, error) {
			return missing, nil
		}
		err := a.Execute(metadata.ChangeTier{Partition: at, LeaderEpoch: a.Image().Partition(at).LeaderEpoch, Tier: metadata.Tier{End: 10, Manifest: [16]byte{1}}})
		mustDo(t, err, a.step(1), f.Read(ctx))
		if _, err := f.Copy(ctx); err != nil || !f.Awaits() {
			t.Fatalf("the objects are not awaited: %v", err)
		}
		mustDo(t, f.TakeOver(ctx, 1), f.Read(ctx))
		missing = ""
		if failed, err := f.Copy(ctx); err != nil || len(failed) != 1 || !b.Image().Partition(at).Tier.Empty() {
			t.Errorf("tier %+v, %q, %v", b.Image().Partition(at).Tier, failed, err)
		}
	})
}
