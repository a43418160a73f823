package testkit

import (
	"context"
	"crypto/sha256"
	"sync"
	"testing"
	"time"
)

// A Limit is how long a test waits for something, in the time of an idle machine. On a busy machine
// the limit lasts longer, because everything else does. A Limit is not safe for concurrent use.
type Limit struct {
	left time.Duration
	step time.Duration // the time is counted in steps
	from time.Time     // start of the time that is not counted yet
}

// NewLimit starts a limit of d.
func NewLimit(d time.Duration) *Limit { return &Limit{left: d, step: (d + 3) / 4, from: time.Now()} }

// Over reports whether the time is used up. After each quarter of the limit, it measures how busy
// the machine is.
func (l *Limit) Over() bool {
	if passed := time.Since(l.from); l.left > 0 && passed >= l.step {
		l.left -= time.Duration(float64(passed) / slowness())
		l.from = time.Now()
	}
	return l.left <= 0
}

// Slowest is the largest factor by which a busy machine prolongs limits.
const Slowest = 20

// Stretch returns a timeout for the processes under test: d, or more on a very busy machine, which
// would miss d all the time.
func Stretch(d time.Duration) time.Duration { return time.Duration(float64(d) * max(1, slowness()/4)) }

// last is the latest measurement of slowness, which all tests of the process share.
var last struct {
	sync.Mutex
	at       time.Time
	slowness float64
}

// slowness returns how many times longer than on an idle machine a computation takes now, from 1 to
// Slowest. It is 1 in simulated time, which does not pass meanwhile.
func slowness() float64 {
	const work, usual = 32 << 20, 30 * time.Millisecond // several time slices, so that other processes run in between
	began, h, block := time.Now(), sha256.New(), make([]byte, 64<<10)
	if _, _ = h.Write(block); time.Since(began) == 0 {
		return 1
	}
	last.Lock()
	defer last.Unlock()
	if !last.at.IsZero() && time.Since(last.at) < 5*time.Second {
		return last.slowness
	}
	began = time.Now()
	for range work / len(block) {
		_, _ = h.Write(block)
	}
	last.at = time.Now()
	last.slowness = min(max(1, float64(last.at.Sub(began))/float64(usual)), Slowest)
	return last.slowness
}

// Context returns a context that ends after a Limit of d, or with the test. Unlike t.Context it is
// valid in cleanups.
func Context(t testing.TB, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Slowest*d)
	t.Cleanup(cancel)
	limit := NewLimit(d)
	var check func()
	check = func() {
		switch {
		case ctx.Err() != nil:
		case limit.Over():
			cancel()
		default:
			time.AfterFunc(limit.step, check)
		}
	}
	time.AfterFunc(limit.step, check)
	return ctx
}

// Paced calls check with a short unit of time, and with longer units as long as check returns an
// error: a busy machine misses short deadlines. Paced is for behaviour that a test can observe only
// in real time.
func Paced(t testing.TB, unit time.Duration, check func(unit time.Duration) error) {
	t.Helper()
	for try := 1; ; try++ {
		err := check(unit)
		if err == nil {
			return
		}
		if try == 4 {
			t.Fatalf("also with %v: %v", unit, err)
		}
		t.Logf("with %v: %v", unit, err)
		unit *= 5
	}
}
