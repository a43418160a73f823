//go:build integration

package tier

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/remote/format"
)

// TestRestorable: the cluster may be lost at any time, and then begins again with the tier in its
// newest backup. So all that this one names must exist, however old it is.
func TestRestorable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.produce(60, 0)
		w.flush()
		w.backup.Store(w.controller.Image())
		saved := w.tier()
		objects := w.objects(saved)

		c := *w.topic.Load()
		c.RetentionBytes = saved.Bytes / 2
		w.topic.Store(&c)
		for _, leader := range []int{0, 1, 2} {
			w.elect(w.nodes[leader])
			w.refresh()
			w.produce(20, 0)
			w.flush()
			time.Sleep(26 * time.Hour) // the objects are listed
		}
		if w.tier().Start <= saved.Start {
			t.Fatalf("nothing has expired: %v", w.tier())
		}
		if w.content(format.ManifestKey("cluster", w.id, saved.Manifest)) == nil {
			t.Error("the manifest in the newest backup was deleted")
		}
		for _, o := range objects {
			if w.content(o.Key) == nil {
				t.Errorf("%s was deleted, but the newest backup needs it", o.Key)
			}
		}

		w.backup.Store(w.controller.Image())
		time.Sleep(26 * time.Hour)
		if tier, n := w.tier(), w.keys(); n != int(tier.Objects) {
			t.Errorf("there are %d objects after the next backup, the tier has %d", n, tier.Objects)
		}
		if _, err := w.bucket.Stat(context.Background(), format.ManifestKey("cluster", w.id, saved.Manifest)); err == nil {
			t.Error("a superseded manifest was never deleted")
		}
	})
}
