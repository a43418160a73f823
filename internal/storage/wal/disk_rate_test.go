package wal

import (
	"testing"
	"time"
)

// rated is a diskRate with its own time.
type rated struct {
	diskRate
	now time.Time
}

// load stores a group every 50 ms at a rate in MB/s, and returns for how long the disk was fast.
func (r *rated) load(rate int, waits bool, d time.Duration) (fast time.Duration) {
	const step = 50 * time.Millisecond
	for range d / step {
		r.now = r.now.Add(step)
		r.stored(&group{bodies: rate * 1e6 / 20, full: waits}, true, r.now)
		if r.fast.Load() {
			fast += step
		}
	}
	return fast
}

func newRated() *rated { return &rated{now: time.Unix(1e9, 0)} }

func TestHowLongADiskCountsAsFast(t *testing.T) {
	for name, c := range map[string]struct {
		rate        int
		waits       bool
		least, most time.Duration // of a minute
	}{
		"a fast disk":               {400, true, 58 * time.Second, time.Minute},
		"a saturated cloud disk":    {250, true, trialTime, trialTime},
		"a load that nobody awaits": {250, false, 0, 0},
		"a saturated slow disk":     {125, true, 0, 0},
	} {
		if got := newRated().load(c.rate, c.waits, time.Minute); got < c.least || got > c.most {
			t.Errorf("%s is fast for %v", name, got)
		}
	}
}

func TestWhenATrialIsRepeated(t *testing.T) {
	r := newRated()
	r.load(250, true, time.Minute)
	if got := r.load(250, true, trialPause); got != trialTime {
		t.Errorf("the trials in %v take %v", trialPause, got)
	}
	r.load(400, true, time.Second)
	r.load(100, true, time.Minute)
	if got := r.load(250, false, time.Minute); got != 0 {
		t.Errorf("producers have waited long ago, and cause a trial of %v", got)
	}
	if got := r.load(250, true, time.Minute); got != trialTime {
		t.Errorf("a disk that was fast since the last trial gets one of %v", got)
	}
}

// References fill no group.
func TestBacklogCausesATrial(t *testing.T) {
	r := newRated()
	for range 4 {
		r.now = r.now.Add(loadWindow)
		r.stored(&group{bodies: 60e6, backlog: 60e6}, true, r.now)
	}
	if !r.fast.Load() {
		t.Error("a backlog at 240 MB/s causes no trial")
	}
}

func TestOneWindowMakesNoDiskFast(t *testing.T) {
	r := newRated()
	r.load(100, false, 2*time.Second)
	if got := r.load(400, false, loadWindow) + r.load(100, false, time.Second); got != 0 {
		t.Errorf("a burst makes the disk fast for %v", got)
	}
}

func TestTrialDoesNotShortenAProof(t *testing.T) {
	r := newRated()
	r.load(400, true, 2*time.Second)
	if got := r.load(250, true, fastTime-loadWindow); got != fastTime-loadWindow {
		t.Errorf("a disk that is near the limit stays fast for %v", got)
	}
}

func TestFastDiskOutlastsPausesButNotASlowdown(t *testing.T) {
	r := newRated()
	r.load(400, true, 2*time.Second)
	r.now = r.now.Add(time.Hour)
	r.stored(&group{bodies: 100}, false, r.now)
	if got := r.load(400, true, time.Second); got != time.Second {
		t.Errorf("after a pause, the disk is fast for %v of a second", got)
	}
	if got := r.load(100, true, time.Minute); got > fastTime+loadWindow {
		t.Errorf("a disk that has become slow is fast for %v", got)
	}
}

// Each round takes its time at 140 MB/s, and then ends many groups at once.
func TestShrinkingRoundsMakeNoDiskFast(t *testing.T) {
	r := newRated()
	for _, megabytes := range []int{1200, 400, 130, 40} {
		r.now = r.now.Add(time.Duration(megabytes) * time.Second / 140)
		for range megabytes {
			r.stored(&group{bodies: 1e6, backlog: 1e6}, true, r.now)
		}
		if r.fast.Load() {
			t.Fatalf("the disk is fast after the round of %d MB", megabytes)
		}
	}
}

func TestOwnersWritesCountOnlyOnTheSameDisk(t *testing.T) {
	for _, own := range []bool{false, true} {
		l, now := &Log{o: Options{OwnDisk: own}}, time.Unix(1e9, 0)
		for range 8 {
			now = now.Add(loadWindow)
			l.WroteBeside(50e6)
			l.mu.rate.stored(&group{bodies: 50e6}, true, now)
		}
		if fast := l.mu.rate.fast.Load(); fast == own {
			t.Errorf("with OwnDisk=%v, 200 MB/s that are written twice make a fast disk: %v", own, fast)
		}
	}
}
