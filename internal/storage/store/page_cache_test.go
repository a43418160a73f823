package store

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/vfstest"
)

// readOften reads the batch at an offset that many times.
func readOften(t *testing.T, p *Partition, from kafka.Offset, times int) {
	t.Helper()
	for range times {
		slice, err := p.Read(from, 1, p.LogEnd(), true)
		if err != nil {
			t.Fatal(err)
		}
		slice.Release()
	}
}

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
			readOften(t, p, 0, reads)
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

func TestStatsShowDirectWritesAndTheirMemory(t *testing.T) {
	for _, spares := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
				o.Config, o.SparesCache = config.Default(), func() bool { return spares }
				o.TailAfter = 1
			})
			defer s.Close()
			synctest.Wait()
			p := create(t, s, 0)
			for range 256 {
				produce(t, p, 0, 16<<10, "busy")
				synctest.Wait()
			}
			waitDurable(t, p)
			got := s.Stats()
			if (got.DirectBytes > 0) != spares || got.DirectBytes > s.Written() {
				t.Errorf("spares the cache: %v; %d of %d bytes are direct", spares, got.DirectBytes, s.Written())
			}
			if spares && got.TailBytes == 0 {
				t.Error("the tails have no memory")
			}
		})
	}
}

// Such a topic has no tails, so a consumer that keeps up also reads from the files.
func TestBackgroundKeepsItsPagesForLateReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		s := openStore(t, disk, func(o *testOptions) {
			o.Config, o.SparesCache = config.Default(), func() bool { return true }
			o.Config.Topic.Sync = config.SyncBackground
		})
		defer s.Close()
		p := create(t, s, 0)
		produce(t, p, 0, 1<<20, "the oldest")
		time.Sleep(2 * spaceRetry) // later appends bypass the WAL
		s.writeBack.fastestUntil.Store(time.Now().Add(time.Hour).UnixNano())
		s.writeBack.busy.Store(keptPages / (2 << 20))
		step := func(name string, from kafka.Offset, reads int, drops bool) {
			t.Helper()
			readOften(t, p, from, reads)
			s.judgeReaders()
			before := disk.Calls(vfstest.OpDropCache)
			for range 4 {
				produce(t, p, 0, 1<<20, "new")
				synctest.Wait()
			}
			if got := disk.Calls(vfstest.OpDropCache) > before; got != drops {
				t.Fatalf("%s: pages are dropped: %v", name, got)
			}
		}
		step("no reader", 0, 0, true)
		step("a reader that keeps up", p.LogEnd()-1, 128, true)
		step("a short delay", 0, 32, true)
		step("a late reader", 0, 128, false)
		time.Sleep(lateTime)
		step("it has caught up", p.LogEnd()-1, 128, true)
	})
}

// Producers would wait for each checkpoint that begins only when the WAL is full.
func TestLongerCheckpointStepsFitIntoTheWAL(t *testing.T) {
	for walMiB, wantMiB := range map[int64]int64{1024: 256, 384: 192, 256: 128} {
		synctest.Test(t, func(t *testing.T) {
			s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
				o.Config, o.SparesCache = config.Default(), func() bool { return true }
				o.Config.WALMaxBytes = walMiB << 20
			})
			defer s.Close()
			if got := s.checkpointStep() >> 20; got != wantMiB {
				t.Errorf("a WAL of %d MiB has a checkpoint every %d MiB, want %d", walMiB, got, wantMiB)
			}
		})
	}
}

// The WAL's syncs wait behind the write-back, so they show only a part of the disk's speed.
func TestWriteBackCountsForTheSpeedOfTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSaturation(t, 32, nil)
		defer l.s.Close()
		l.disk.BytesPerSecond.Store(400e6)
		l.produce(8, 5, 2, 16_000)
		time.Sleep(900 * time.Millisecond)
		if !l.s.sparesCache() {
			t.Errorf("the disk is not fast after %d bytes", l.disk.Written.Load())
		}
		l.endLoad(t)
	})
}
