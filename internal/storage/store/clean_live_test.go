package store

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// Changes of the compaction settings take effect immediately: they end an hour's rest, and a rate
// at which the log would take a day.
func TestCompactionSettingsChangeAtRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := *config.Default()
		var live *config.Live
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			compacted(o)
			o.NoBackground = false
			o.Clock = clock.System{}
			o.Config.CleanerBackoff, o.Config.CleanerBytesPerSecond = time.Hour, 1
			o.Config.ScrubBytesPerSecond = 0
			cfg = *o.Config
			live = config.NewLive(o.Config)
			o.Live = live
		})
		change := func(at int64, edit func(c *config.Config)) {
			edit(&cfg)
			changed := cfg
			live.Advance(at, &changed)
		}
		p := create(t, s, 1)
		for i := range 2000 {
			put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("v", i))
		}
		synctest.Wait()
		p.SetHighWatermark(p.LogEnd())
		time.Sleep(time.Minute)
		if c := s.Stats().Cleaner; c.Running != 0 || c.Runs != 0 {
			t.Fatalf("compaction does not rest: %+v", c)
		}
		change(1, func(c *config.Config) { c.CleanerBackoff = time.Second })
		time.Sleep(cleanRecheck + time.Second)
		if c := s.Stats().Cleaner; c.Running != 1 {
			t.Fatalf("compaction still rests: %+v", c)
		}
		change(2, func(c *config.Config) { c.CleanerBytesPerSecond = 1 << 40 })
		begun := time.Now()
		for s.Stats().Cleaner.Runs == 0 && time.Since(begun) < time.Minute {
			time.Sleep(time.Second)
		}
		if s.Stats().Cleaner.Runs == 0 {
			t.Errorf("compaction continues at the old rate: %v", time.Since(begun))
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// log.cleaner.threads can be raised and lowered while the store is open.
func TestCleanerThreadsChangeAtRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := *config.Default()
		var live *config.Live
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			compacted(o)
			o.NoBackground = false
			o.Clock = clock.System{}
			o.Config.CleanerBackoff, o.Config.CleanerBytesPerSecond = time.Second, 1 // makes compactions last
			o.Config.ScrubBytesPerSecond = 0
			cfg = *o.Config
			live = config.NewLive(o.Config)
			o.Live = live
		})
		for id := range 4 {
			p := create(t, s, id)
			for i := range 500 {
				put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("v", i))
			}
			p.SetHighWatermark(p.LogEnd())
		}
		for i, step := range []struct{ threads, running int64 }{{1, 1}, {3, 3}, {2, 3}} { // a running compaction is finished first
			changed := cfg
			changed.CleanerThreads = int(step.threads)
			live.Advance(int64(i+1), &changed)
			time.Sleep(2 * cleanRecheck)
			if c := s.Stats().Cleaner; c.Running != step.running {
				t.Errorf("%d threads, %d compactions running", step.threads, c.Running)
			}
		}
		fast := cfg
		fast.CleanerThreads, fast.CleanerBytesPerSecond = 2, 1<<40
		live.Advance(9, &fast)
		time.Sleep(2 * cleanRecheck)
		if threads := s.Stats().Cleaner.Threads; threads != 2 {
			t.Errorf("%d threads remain, want 2", threads)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// producer.id.expiration.ms takes effect at the next check of the producers.
func TestProducerExpiryChangesAtRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := *testConfig()
		cfg.ProducerIDExpiration = time.Hour
		live := config.NewLive(&cfg)
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) { o.Clock, o.Live = clock.System{}, live })
		p := create(t, s, 1)
		if _, err := p.Append(idempotent(7, 0), 0, record.FromClient); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n := p.expireProducers(); n != 0 {
			t.Errorf("%d producers expired within the hour", n)
		}
		shorter := cfg
		shorter.ProducerIDExpiration = time.Second
		live.Advance(1, &shorter)
		if n := p.expireProducers(); n != 1 {
			t.Errorf("%d producers expired after a minute with an expiration of a second", n)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}
