package pace

import (
	"context"
	"time"

	"chronik/internal/base/clock"
)

// Backoff returns the delay before retry number n, which counts from 0: first, doubled n times, but
// at most longest. A caller that needs jitter applies it to the result.
func Backoff(first, longest time.Duration, n int) time.Duration {
	if first > longest>>n {
		return longest
	}
	return first << n
}

// SleepOrWake is like [clock.Sleep], but also ends when it receives from wake, which may be nil. It
// returns false if ctx has ended.
func SleepOrWake(ctx context.Context, c clock.Clock, d time.Duration, wake <-chan struct{}) bool {
	t := c.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C():
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
