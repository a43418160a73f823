package lag

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/node/http/api"
)

func summary(name string, lag int64) api.GroupSummary {
	return api.GroupSummary{GroupRow: api.GroupRow{Group: name, Lag: lag}, Topics: []string{"t"}, LagSeconds: new(1.5)}
}

// sampler counts the goroutines and the measurements of a History. The lag is their number.
type sampler struct {
	*History
	running, measured atomic.Int64
	partial           atomic.Bool
}

func newSampler(t *testing.T) *sampler {
	s := new(sampler)
	s.History = NewHistory(HistoryOptions{
		Clock: clock.System{},
		Go: func(run func(context.Context)) bool {
			s.running.Add(1)
			go func() {
				defer s.running.Add(-1)
				run(t.Context())
			}()
			return true
		},
		Measure: func(_ context.Context, groups map[string]bool) (all []api.GroupSummary) {
			n := s.measured.Add(1)
			for name := range groups {
				all = append(all, summary(name, n))
				all[len(all)-1].LagPartial = s.partial.Load()
			}
			return all
		},
	})
	return s
}

func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSampler(t)
		time.Sleep(time.Hour)
		if _, ok := s.Of("g"); ok || s.running.Load() != 0 {
			t.Fatal("sampling has begun without a request")
		}
		began := time.Now()
		s.Watch(summary("g", 100))
		if h, _ := s.Of("g"); len(h.Samples) != 1 || h.Samples[0].Lag != 100 || *h.Samples[0].Seconds != 1.5 {
			t.Errorf("at once: %+v", h)
		}
		time.Sleep(3 * step)
		s.partial.Store(true)
		time.Sleep(3 * step)
		s.partial.Store(false)
		if h, _ := s.Of("g"); len(h.Samples) != 3 || h.Samples[2].Lag != 3 {
			t.Errorf("after 3 known and 3 unknown lags: %+v", h)
		}
		time.Sleep(idleMax - step)
		if h, _ := s.Of("g"); len(h.Samples) != int(time.Hour/step) || !h.Since.Equal(began) {
			t.Errorf("%d samples since %v", len(h.Samples), h.Since)
		}

		time.Sleep(idleMax + 2*step)
		if _, ok := s.Of("g"); ok || s.running.Load() != 0 {
			t.Error("sampling continues without requests")
		}
		s.Watch(summary("g", 100))
		time.Sleep(3 * step)
		if h, _ := s.Of("g"); len(h.Samples) != 3 || s.running.Load() != 1 {
			t.Errorf("after a new request: %+v", h)
		}
	})
}

func TestHistoryIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSampler(t)
		for i := range groupsMax + 1 {
			s.Watch(summary(fmt.Sprint(i), 1))
			time.Sleep(time.Millisecond)
			s.Of("0")
		}
		for name, want := range map[string]bool{"0": true, "1": false, "2": true, fmt.Sprint(groupsMax): true} {
			if _, ok := s.Of(name); ok != want {
				t.Errorf("group %s is sampled: %v", name, ok)
			}
		}
	})
}
