package search

import (
	"math"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/clock"
	"chronik/internal/config"
)

// Building indexes takes its share of the processors while producers write, and half of them otherwise.
func TestPace(t *testing.T) {
	for rate, want := range map[float64]float64{100: 0.5, 100_000: 0.05} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			written := func() int64 { return int64(rate * time.Since(began).Seconds()) }
			p := pace{s: New(Options{Config: config.NewLive(config.Default()), Clock: clock.System{}, Written: written})}
			defer p.s.Close()
			var worked time.Duration
			for p.start(); time.Since(began) < time.Minute; p.pause(t.Context()) {
				time.Sleep(2 * time.Millisecond)
				worked += 2 * time.Millisecond
			}
			want = min(1, want*float64(runtime.GOMAXPROCS(0))) // of one processor
			if got := worked.Seconds() / time.Since(began).Seconds(); math.Abs(got-want) > want/20 {
				t.Errorf("with %.0f records per second it works %.3f of the time, want %.3f", rate, got, want)
			}
		})
	}
}
