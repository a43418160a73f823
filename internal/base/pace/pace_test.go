package pace

import (
	"context"
	"errors"
	"math"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
)

func TestBackoff(t *testing.T) {
	for n, want := range map[int]time.Duration{0: 3, 1: 6, 2: 12, 3: 24, 4: 25, 62: 25, 64: 25, math.MaxInt: 25} {
		if got := Backoff(3, 25, n); got != want {
			t.Errorf("Backoff(3, 25, %d) = %d, want %d", n, got, want)
		}
	}
	if got := Backoff(time.Second, time.Millisecond, 0); got != time.Millisecond {
		t.Errorf("a first delay above the longest: got %v", got)
	}
}

func TestLimiter(t *testing.T) {
	var l Limiter
	now := time.Unix(1000, 0)
	for _, step := range []struct {
		name             string
		after            time.Duration
		spend, perSecond float64
		want             time.Duration
	}{
		{"no debt at first", 0, 0, 100, 0},
		{"the credit pays for a part", 0, 500, 100, 4 * time.Second},
		{"time pays", time.Second, 0, 100, 3 * time.Second},
		{"an earlier time costs nothing", -time.Second, 0, 100, 3 * time.Second},
		{"no time pays twice", time.Second, 0, 100, 3 * time.Second},
		{"a new rate applies to the debt", 0, 0, 300, time.Second},
		{"a tiny rate", 0, 0, 1e-30, delayMax},
		{"no limit", 0, 0, 0, 0},
		{"no debt remains from before", 0, 0, 100, 0},
		{"a long rest", time.Hour, 0, 100, 0},
		{"the rest earned only the credit", 0, 300, 100, 2 * time.Second},
	} {
		now = now.Add(step.after)
		l.Spend(step.spend)
		if got := l.Delay(now, Rate{PerSecond: step.perSecond, Credit: time.Second}); got != step.want {
			t.Fatalf("%s: delay %v, want %v", step.name, got, step.want)
		}
	}
	l.Forgive(50)
	l.Forgive(70)
	if debt := l.Reserve(now, Rate{PerSecond: 100}, 1); debt != 50 {
		t.Errorf("debt %v after Forgive(50)", debt)
	}
}

func TestWaiterFollowsTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Limiter
		l.Spend(1010)
		l.paid = time.Now()
		rate := func() Rate {
			if time.Since(l.paid) < 10*time.Second {
				return Rate{PerSecond: 1}
			}
			return Rate{PerSecond: 500}
		}
		if err := l.Wait(t.Context(), clock.System{}, rate, 1); err != nil {
			t.Fatal(err)
		}
		if waited := time.Since(l.paid); waited != 12*time.Second {
			t.Errorf("waited %v, want 10 s at the old rate and 2 s at the new one", waited)
		}
	})
}

func TestWaitersShareTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Limiter
		var all sync.WaitGroup
		began, rate := time.Now(), func() Rate { return Rate{PerSecond: 100} }
		for range 4 {
			all.Go(func() {
				if err := l.Wait(t.Context(), clock.System{}, rate, 200); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if took := time.Since(began); took != 6*time.Second {
			t.Errorf("the last waiter passed after %v", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := l.Wait(ctx, clock.System{}, rate, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}

func TestJobsShareTheBudget(t *testing.T) {
	type job struct {
		step        time.Duration
		share, want float64 // of one processor
	}
	for name, jobs := range map[string][]job{
		"alone":                {{time.Millisecond, 0.1, 0.1}},
		"equal shares":         {{time.Millisecond, 0.5, 0.25}, {time.Millisecond, 0.5, 0.25}},
		"short and long steps": {{time.Millisecond, 0.2, 0.15}, {time.Second, 0.6, 0.45}},
	} {
		synctest.Test(t, func(t *testing.T) {
			cpu := NewCPU(clock.System{})
			cpu.Begin(1).End()
			var all sync.WaitGroup
			for _, c := range jobs {
				j := cpu.Begin(1)
				defer j.End()
				j.SetShare(c.share / float64(runtime.GOMAXPROCS(0)))
				all.Go(func() {
					began, worked := time.Now(), time.Duration(0)
					for ; time.Since(began) < 10*time.Second; worked += c.step {
						time.Sleep(c.step)
						j.Pause(t.Context(), c.step)
					}
					if got := worked.Seconds() / time.Since(began).Seconds(); math.Abs(got-c.want) > 0.001 {
						t.Errorf("%s: a job works %.3f of the time, want %.3f", name, got, c.want)
					}
				})
			}
			all.Wait()
		})
	}
}

func TestSleepOrWake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wake := make(chan struct{}, 1)
		wake <- struct{}{}
		for _, step := range []struct {
			d, took time.Duration
			alive   bool
		}{
			{time.Second, 0, true},
			{time.Second, time.Second, true},
			{time.Hour, 59 * time.Second, false},
		} {
			began := time.Now()
			alive := SleepOrWake(ctx, clock.System{}, step.d, wake)
			if took := time.Since(began); alive != step.alive || took != step.took {
				t.Errorf("SleepOrWake(%v) = %t after %v", step.d, alive, took)
			}
		}
	})
}
