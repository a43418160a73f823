package search

import (
	"errors"
	"math"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
)

// Building indexes takes its share of the processors while producers write, and half of them
// otherwise.
func TestPace(t *testing.T) {
	for rate, want := range map[float64]float64{100: 0.5, 100_000: 0.05} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			written := func() int64 { return int64(rate * time.Since(began).Seconds()) }
			p := pacer{s: New(Options{Config: config.NewLive(config.Default()), Clock: clock.System{}, Written: written})}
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

// A search takes half of the processors while producers write, and all of them otherwise.
func TestProcessorsOfSearch(t *testing.T) {
	all := runtime.GOMAXPROCS(0)
	for rate, want := range map[float64]int{100: all, 100_000: max(1, all/2)} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var running, most int
			count := func(n int) {
				mu.Lock()
				defer mu.Unlock()
				running += n
				most = max(most, running)
			}
			began := time.Now()
			s := New(Options{Clock: clock.System{}, Written: func() int64 { return int64(rate * time.Since(began).Seconds()) },
				Log: func(kafka.TopicPartition) (Log, error) {
					count(1)
					defer count(-1)
					time.Sleep(2 * idleProbe)
					return nil, errors.New("searched")
				}})
			a, err := s.answer(t.Context(), &Request{Query: "x", Millis: 60_000, Parts: make([]Part, 4*all)})
			if err != nil || most != want {
				t.Fatalf("with %.0f records per second, %d scans ran at a time (%v), want %d", rate, most, err, want)
			}
			for i, p := range a.Parts {
				if p.Error != "searched" {
					t.Errorf("part %d: %+v", i, p)
				}
			}
		})
	}
}
