package store

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/vfstest"
)

// A checkpoint pauses after each closed segment for as long as segment.sync.rate.bytes demands.
func TestSyncRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			o.NoBackground = true
			o.Config.SegmentSyncRateBytes, o.Config.Topic.SegmentBytes = 1<<10, 8<<10
		})
		defer func() { _ = s.Close() }()
		p := create(t, s, 0)
		for range 40 {
			produce(t, p, 0, 1<<10, "v")
		}
		began := time.Now()
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		if took, all := time.Since(began), time.Duration(logOf(p).Size()>>10)*time.Second; took < all-8*time.Second || took > all {
			t.Errorf("the checkpoint took %v; at this rate, the whole log takes %v", took, all)
		}
	})
}
