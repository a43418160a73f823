package store

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/testing/vfstest"
)

// interruptingClock runs a function the next time it is read.
type interruptingClock struct {
	fixedClock
	next *func()
}

func (c interruptingClock) Now() time.Time {
	if f := *c.next; f != nil {
		*c.next = nil
		f()
	}
	return c.fixedClock.Now()
}

// reopenedWithOldRecord returns a store that has just started. Its only record is older than the
// default retention.
func reopenedWithOldRecord(t *testing.T, interrupt *func()) (*Store, *Partition) {
	t.Helper()
	now := time.UnixMilli(1_000_000)
	mem := vfstest.NewMem(0)
	change := func(o *testOptions) {
		o.NoBackground, o.Clock = true, interruptingClock{fixedClock{now: &now}, interrupt}
		o.Config.Topic.RetentionMillis = 1000
	}
	s := openStore(t, mem, change)
	produce(t, create(t, s, 0), 0, 10, "old")
	waitDurable(t, s.Partition(id(0)))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openUnconfigured(t, mem, change)
	t.Cleanup(func() { _ = s.Close() })
	return s, s.Partition(id(0))
}

// After a start, the store does not know the topics' configuration. The node's defaults must not
// delete anything meanwhile.
func TestNoRetentionBeforeConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := reopenedWithOldRecord(t, new(func()))
		p.SetHighWatermark(p.LogEnd())
		s.ApplyRetention()
		if p.LogStart() != 0 {
			t.Fatalf("log start %d before the topic's configuration is known", p.LogStart())
		}
		s.Reconfigure(p.id, s.o.Config.Topic)
		s.ApplyRetention()
		if p.LogStart() != 1 {
			t.Errorf("log start %d with the default retention, want 1", p.LogStart())
		}
	})
}

// A check that began with an older configuration deletes nothing that the new one keeps.
func TestConfigurationChangesDuringRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, change := range map[string]func(*config.Topic){
			"retention.ms":   func(c *config.Topic) { c.RetentionMillis = -1 },
			"cleanup.policy": func(c *config.Topic) { c.CleanupPolicy.Delete, c.CleanupPolicy.Compact = false, true },
		} {
			var interrupt func()
			s, p := reopenedWithOldRecord(t, &interrupt)
			c := s.o.Config.Topic
			s.Reconfigure(p.id, c)
			change(&c)
			interrupt = func() {
				s.Reconfigure(p.id, c)
				p.SetHighWatermark(p.LogEnd())
			}
			s.ApplyRetention()
			if interrupt != nil || p.LogStart() != 0 {
				t.Errorf("%s: log start %d; changed during the check: %v", name, p.LogStart(), interrupt == nil)
			}
		}
	})
}
