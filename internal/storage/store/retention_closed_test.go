package store

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestRetentionOfClosedLogs: retention opens exactly the logs from which it deletes something, as
// their files show.
func TestRetentionOfClosedLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deletes, keeps := 0, 0
		for seed := range testkit.Seeds(t, 60, 30) {
			rng := rand.New(rand.NewPCG(seed, 8))
			now := time.UnixMilli(1_000_000)
			mem := vfstest.NewMem(0)
			change := func(o *testOptions) {
				o.NoBackground, o.Clock = true, fixedClock{now: &now}
				o.Config.Topic.SegmentBytes, o.Config.Topic.IndexIntervalBytes = 3000, 500
			}
			s := openStore(t, mem, change)
			for n := range 4 {
				p := create(t, s, n)
				for range rng.IntN(30) {
					b := record.NewBuilder()
					b.Add(rng.Int64N(1_000_000)-1, nil, make([]byte, rng.IntN(900)))
					if _, err := p.Append(b.Build(), 0, record.FromClient); err != nil {
						t.Fatal(err)
					}
				}
				waitDurable(t, p)
				p.SetHighWatermark(p.LogEnd())
				if err := p.SetLogStart(background, kafka.Offset(rng.Int64N(int64(p.LogEnd())+1)/2)); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			s = openUnconfigured(t, mem, change) // a lowered limit would open each log
			for n := range 4 {
				p, c := s.Partition(id(n)), s.o.Config.Topic
				c.CleanupPolicy.Delete, c.RetentionMillis, c.RetentionBytes = true, rng.Int64N(1_000_000), rng.Int64N(20_000)
				if rng.IntN(2) == 0 {
					c.RetentionMillis = -1
				} else if rng.IntN(2) == 0 {
					c.RetentionBytes = -1
				}
				s.Reconfigure(id(n), c)
				p.SetHighWatermark(p.LogEnd() - kafka.Offset(rng.Int64N(int64(p.LogEnd()-p.LogStart())+1))/4)
				start := p.LogStart()
				s.ApplyRetention()
				s.ApplyRetention() // with what it knows from the first time
				opened := p.log.Load() != nil
				if opened && p.LogStart() == start {
					t.Errorf("seed %d: the log of partition %d was opened in vain: retention %d ms, %d bytes", seed, n, c.RetentionMillis, c.RetentionBytes)
				}
				if opened {
					deletes++
					continue
				}
				keeps++
				millis, bytes, limit := c.RetentionMillis, c.RetentionBytes, kafka.Offset(p.highWatermark.Load())
				l, err := p.opened()
				if err != nil {
					t.Fatal(err)
				}
				if to, err := l.RetentionStart(now, millis, bytes, limit); err != nil || to > start {
					t.Errorf("seed %d: partition %d keeps the offsets from %d on, want %d (%v): retention %d ms, %d bytes", seed, n, start, to, err, millis, bytes)
				}
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if deletes < 10 || keeps < 10 {
			t.Errorf("%d logs were opened, %d were not", deletes, keeps)
		}
	})
}

// A closed log is opened when its records expire, and when its retention is shortened.
func TestClosedLogExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.UnixMilli(2000)
		mem := vfstest.NewMem(0)
		change := func(o *testOptions) { o.NoBackground, o.Clock = true, fixedClock{now: &now} }
		s := openStore(t, mem, change)
		for n := range 2 {
			produce(t, create(t, s, n), 0, 10, fmt.Sprint(n)) // its timestamp is 1000
			waitDurable(t, s.Partition(id(n)))
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		faults := vfstest.NewFault(mem, clock.System{})
		s = openUnconfigured(t, faults, change)
		defer func() { _ = s.Close() }()
		c := s.o.Config.Topic
		c.CleanupPolicy.Delete, c.RetentionMillis, c.RetentionBytes = true, 10_000, -1
		for n := range 2 {
			s.Reconfigure(id(n), c)
			s.Partition(id(n)).SetHighWatermark(1)
		}
		check := func(when string, starts ...kafka.Offset) {
			t.Helper()
			s.ApplyRetention()
			for n, want := range starts {
				if p := s.Partition(id(n)); p.LogStart() != want || (p.log.Load() != nil) != (want > 0) {
					t.Errorf("%s: partition %d starts at %d, want %d; the log is open: %v", when, n, p.LogStart(), want, p.log.Load() != nil)
				}
			}
		}
		check("before", 0, 0)
		forever := c
		forever.RetentionMillis = math.MaxInt64
		s.Reconfigure(id(0), forever)
		check("for ever", 0, 0)
		remove := faults.Add(vfstest.Rule{Path: id(0).String(), Op: vfstest.OpRead, Hook: func(vfstest.Operation, string) {
			t.Error("the files are read again at each check")
		}})
		check("for ever, again", 0, 0)
		remove()
		pass(&now, 5*time.Second)
		c.RetentionMillis = 1000
		s.Reconfigure(id(0), c)
		check("shortened", 1, 0)
		pass(&now, 5*time.Second)
		check("expired", 1, 1)
	})
}
