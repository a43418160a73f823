package clock

import (
	"context"
	"math"
	"time"
)

// Clock provides the time and timers.
type Clock interface {
	// Now has a monotonic reading, like time.Now, so differences are never negative.
	Now() time.Time
	// AfterFunc calls f in its own goroutine after d.
	AfterFunc(d time.Duration, f func()) Timer
	// NewTimer returns a timer that sends the time on C after d.
	NewTimer(d time.Duration) Timer
	NewTicker(d time.Duration) Ticker
}

// Timer is a time.Timer. C is nil for a timer made by AfterFunc.
type Timer interface {
	C() <-chan time.Time
	Stop() bool
	Reset(d time.Duration) bool
}

// Ticker is a time.Ticker.
type Ticker interface {
	C() <-chan time.Time
	Stop()
}

// System is the operating system's clock.
type System struct{}

func (System) Now() time.Time { return time.Now() }

func (System) AfterFunc(d time.Duration, f func()) Timer { return timer{time.AfterFunc(d, f)} }

func (System) NewTimer(d time.Duration) Timer { return timer{time.NewTimer(d)} }

func (System) NewTicker(d time.Duration) Ticker { return ticker{time.NewTicker(d)} }

type timer struct{ *time.Timer }

func (t timer) C() <-chan time.Time { return t.Timer.C }

type ticker struct{ *time.Ticker }

func (t ticker) C() <-chan time.Time { return t.Ticker.C }

// The configuration and the protocol give times and durations in milliseconds, and often use the
// largest number for "forever". So the following functions saturate instead of overflowing.

// Millis converts milliseconds to a duration, clamped to the range of a duration.
func Millis(n int64) time.Duration {
	const most = math.MaxInt64 / int64(time.Millisecond)
	switch {
	case n > most:
		return math.MaxInt64
	case n < -most:
		return math.MinInt64
	}
	return time.Duration(n) * time.Millisecond
}

// AddMillis returns a + b, clamped to the range of an int64.
func AddMillis(a, b int64) int64 {
	switch {
	case b > 0 && a > math.MaxInt64-b:
		return math.MaxInt64
	case b < 0 && a < math.MinInt64-b:
		return math.MinInt64
	}
	return a + b
}

// Pause is [Sleep] on the system's clock. It returns the error of ctx.
func Pause(ctx context.Context, d time.Duration) error {
	Sleep(ctx, System{}, d)
	return ctx.Err()
}

// Sleep waits for d on the clock, or until ctx ends. It returns false if ctx has ended.
func Sleep(ctx context.Context, c Clock, d time.Duration) bool {
	if d > 0 {
		t := c.NewTimer(d)
		defer t.Stop()
		select {
		case <-t.C():
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
