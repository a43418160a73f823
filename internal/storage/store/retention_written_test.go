package store

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// While a partition is written to, no record stays much longer than retention.ms, and none is
// removed earlier.
func TestRetentionByTimeWhileWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			o.NoBackground = true
			o.Clock = fixedClock{now: &now}
			o.Config.RetentionCheckInterval = 5 * time.Minute
		})
		defer s.Close()
		p := create(t, s, 1)
		c := s.o.Config.Topic
		c.SegmentBytes = 1 << 30
		c.CleanupPolicy.Delete, c.RetentionMillis, c.RetentionBytes = true, 8*time.Hour.Milliseconds(), -1
		s.Reconfigure(id(1), c)
		const step = 5 * time.Minute
		for i := range 500 { // nearly two days
			b := record.NewBuilder()
			b.Add(now.UnixMilli(), nil, []byte("x"))
			if _, err := p.Append(b.Build(), 0, record.FromClient); err != nil {
				t.Fatal(err)
			}
			waitDurable(t, p)
			p.SetHighWatermark(p.LogEnd())
			s.ApplyRetention()
			oldest := time.Duration(i-int(p.LogStart())) * step
			if i*5 > 8*60 && oldest < 8*time.Hour || oldest > 9*time.Hour+2*step {
				t.Fatalf("record %d: the oldest one is %v old", i, oldest)
			}
			pass(&now, step)
		}
		if n := p.log.Load().Segments(); n > 10 {
			t.Errorf("%d segments", n)
		}
	})
}

// retention.bytes also limits the log between regular checks.
func TestRetentionByBytesWhileWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), nil)
		defer s.Close()
		p := create(t, s, 1)
		c := s.o.Config.Topic
		c.SegmentBytes = 1 << 30
		c.CleanupPolicy.Delete, c.RetentionMillis, c.RetentionBytes = true, -1, 16<<20
		s.Reconfigure(id(1), c)
		for range 40 {
			produce(t, p, 0, 1<<20, "x")
			waitDurable(t, p)
			p.SetHighWatermark(p.LogEnd())
		}
		for limit := testkit.NewLimit(time.Minute); logOf(p).Size() > 19<<20; time.Sleep(10 * time.Millisecond) {
			if limit.Over() {
				t.Fatalf("the log has %d bytes", logOf(p).Size())
			}
		}
		if logOf(p).Size() < 16<<20 {
			t.Errorf("only %d bytes are left", logOf(p).Size())
		}
	})
}
