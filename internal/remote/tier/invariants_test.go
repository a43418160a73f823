package tier

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/invariant"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

func TestObjectsInUseAreNotDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.produce(60, 0)
		tier := w.flush()
		m := w.leader().manager
		r := &pass{m: m, id: w.id}
		manifest, err := r.manifest(t.Context(), tier)
		if err != nil {
			t.Fatal(err)
		}
		other := w.id
		other.Partition++
		keys := []string{
			format.ManifestKey(r.directory(), w.id, tier.Manifest), manifest.Objects[0].Key,
			format.ManifestKey(r.directory(), other, tier.Manifest),
		}
		before := w.keys()
		broken := invariant.Catch(func() {
			if err := r.delete(t.Context(), keys); err != nil {
				t.Error(err)
			}
			r.discard(t.Context(), manifest.Objects[0].Key)
			_ = m.Unfork(t.Context(), w.id.Topic)
			_ = m.drop(t.Context(), m.o.Metadata.Image(), metadata.DroppedTier{Topic: w.id.Topic})
		})
		if len(broken) != len(keys)+3 || w.keys() != before {
			t.Errorf("%d of %d objects are left after %v", w.keys(), before, broken)
		}
	})
}
