package store

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/testing/vfstest"
)

func TestSegmentsKeepTheirPagesForLateReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			o.Config, o.SparesCache = config.Default(), func() bool { return true }
		})
		defer s.Close()
		synctest.Wait()
		p := create(t, s, 0)
		produce(t, p, 0, 1<<20, "in the file")
		waitDurable(t, p)
		step := func(name string, reads int, spares bool) {
			t.Helper()
			for range reads {
				slice, err := p.Read(0, 2<<20, p.LogEnd(), true)
				if err != nil {
					t.Fatal(err)
				}
				slice.Release()
			}
			if s.appended(readersStep); s.sparesCache() != spares {
				t.Fatalf("%s: the cache is spared: %v", name, !spares)
			}
		}
		step("reads before the load", 128, true)
		step("a short delay", 32, true)
		step("a late reader", 128, false)
		time.Sleep(lateTime / 2)
		step("it has caught up, and reads pages", 128, false)
		time.Sleep(lateTime / 2)
		step("the time is over", 128, true)
		step("it reads tails again", 0, true)
	})
}
