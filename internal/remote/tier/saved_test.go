package tier

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestRestorableForks: the objects of a deleted topic that a fork uses stay until a backup knows
// that the fork was deleted as well, and then go soon.
func TestRestorableForks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.register()
		f := &forkTest{w: w, t: t}
		f.produce()
		fork := f.fork(w.id.Topic, 2)
		f.delete(w.id.Topic)
		w.backup.Store(w.controller.Image())
		used := w.keys()
		f.delete(fork)
		if n := w.keys(); n == 0 || n != used {
			t.Errorf("%d of %d objects are left, and the newest backup has the fork", n, used)
		}
		w.backup.Store(w.controller.Image())
		time.Sleep(3 * w.live.Load().RemoteTaskInterval)
		if n := w.keys(); n > 0 {
			t.Errorf("%d objects are left after both topics", n)
		}
	})
}
