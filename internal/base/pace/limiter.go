package pace

import (
	"context"
	"sync"
	"time"

	"chronik/internal/base/clock"
)

// Rate is a limit on bytes, requests or other units. The zero value is no limit.
type Rate struct {
	PerSecond float64
	// Credit is how long an unused rate can be saved up. It makes up for timers that fire late.
	Credit time.Duration
}

// delayMax keeps the results for tiny rates within the range of a duration.
const delayMax = 24 * time.Hour

// Time returns how long n units take at the rate, but at most a day.
func (r Rate) Time(n float64) time.Duration {
	if r.PerSecond == 0 || n <= 0 {
		return 0
	}
	return time.Duration(min(n/r.PerSecond, delayMax.Seconds()) * float64(time.Second))
}

// Limiter is a leaky bucket. Spent units become a debt. Time pays the debt off at the rate, and the
// next caller waits until it is paid. At 1 MB/s, a write of 5 MB passes at once, and the next write
// waits for 5 s. So no amount is too large to pass, and an amount can be spent after the work, when
// its size is known.
//
// The rate is an argument because it may change at any time: each call applies its rate to the
// whole debt, and to the time since the previous call. The zero value is ready to use, and a
// Limiter is safe for concurrent use.
type Limiter struct {
	mu   sync.Mutex
	debt float64   // units not yet paid off; negative for a credit
	paid time.Time // the time up to which the debt is paid off
}

// recheck is how often a waiter asks for the rate. One that slept off its whole debt could miss for
// a day that an operator has lifted a tiny limit.
const recheck = time.Second

// Wait spends n units, and waits until the units before them are paid off. If ctx has ended, Wait
// returns its error.
func (l *Limiter) Wait(ctx context.Context, c clock.Clock, rate func() Rate, n float64) error {
	r := rate()
	debt := l.Reserve(c.Now(), r, n)
	for r.Time(debt) > recheck && clock.Sleep(ctx, c, recheck) {
		debt -= r.PerSecond * recheck.Seconds()
		r = rate()
	}
	clock.Sleep(ctx, c, r.Time(debt))
	return ctx.Err()
}

// Delay returns the time until the debt is paid off.
func (l *Limiter) Delay(now time.Time, r Rate) time.Duration { return r.Time(l.Reserve(now, r, 0)) }

// Reserve spends n units, and returns the debt that existed before.
func (l *Limiter) Reserve(now time.Time, r Rate, n float64) (debt float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.After(l.paid) { // a caller may arrive with an older time than the previous caller
		l.debt -= r.PerSecond * now.Sub(l.paid).Seconds()
		l.paid = now
	}
	if r.PerSecond != 0 {
		debt = max(l.debt, -r.PerSecond*r.Credit.Seconds())
	}
	l.debt = debt + n
	return debt
}

// Spend adds n units to the debt, as if they had been spent at the time of the previous call.
func (l *Limiter) Spend(n float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.debt += n
}

// Forgive reduces the debt to at most n units.
func (l *Limiter) Forgive(n float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.debt = min(l.debt, n)
}
