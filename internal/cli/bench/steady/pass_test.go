package steady

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// through runs a pass on fake time. Its broker takes service(i) for record i, one record after the
// other, and the producer blocks while buffer records wait.
func through(t *testing.T, rate int, d time.Duration, buffer int, service func(i int64) time.Duration) (got Delays) {
	synctest.Test(t, func(t *testing.T) {
		const first = 7
		p, queue, done := newPass(first, int64(rate), recordsIn(d, rate)), make(chan int64, buffer), make(chan bool)
		go func() {
			defer close(done)
			for n := range queue {
				time.Sleep(service(n - first))
				p.measure(n, time.Since(p.began))
				p.arrived.Add(1)
			}
		}()
		var err error
		if got, err = p.run(t.Context(), maxBacklog, func(n int64) { queue <- n }); err != nil {
			t.Error(err)
		}
		close(queue)
		<-done
	})
	return got
}

func near[T ~int64 | ~float64 | ~int](got, want T) bool {
	return float64(got) >= 0.97*float64(want) && float64(got) <= 1.03*float64(want)
}

func stallAt(record int64, d time.Duration) func(int64) time.Duration {
	return func(i int64) time.Duration {
		if i == record {
			return d
		}
		return 0
	}
}

func TestRecordsAreSentWhenDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPass(10, 3, 7)
		var at []int64
		sent := p.send(t.Context(), maxBacklog, func(n int64) {
			if at = append(at, time.Since(p.began).Milliseconds()); n == 11 {
				time.Sleep(800 * time.Millisecond)
			}
			p.arrived.Add(1)
		})
		// The records that the stall holds up follow at once, and the schedule does not shift.
		if want := []int64{0, 333, 1133, 1133, 1333, 1666, 2000}; sent != 7 || !slices.Equal(at, want) {
			t.Errorf("%d records, sent at %v ms, want %v", sent, at, want)
		}
	})
}

func TestDueTimesDoNotDrift(t *testing.T) {
	p := &pass{rate: 300_007}
	if got := p.due(300_007 * 86_400); got != 24*time.Hour {
		t.Errorf("a day's records are due after %v", got)
	}
}

func TestStallShowsInTheDelay(t *testing.T) {
	// The producer is blocked, so only two records are under way during the stall. Counted from
	// their sending, all others would have no delay.
	d := through(t, 1000, 10*time.Second, 1, stallAt(2000, 2*time.Second))
	if d.P50 != 0 || !near(d.P99, 1900*time.Millisecond) || d.Max != 2*time.Second || d.Records != 10_000 {
		t.Errorf("%+v", d)
	}
}

func TestKeptUp(t *testing.T) {
	each := func(d time.Duration) func(int64) time.Duration { return func(int64) time.Duration { return d } }
	for name, c := range map[string]struct {
		service       func(int64) time.Duration
		kept, stopped bool
	}{
		"just fast enough":      {each(10 * time.Millisecond), true, false},
		"2% too slow":           {each(10200 * time.Microsecond), false, false},
		"half as fast":          {each(20 * time.Millisecond), false, true},
		"recovers from a stall": {stallAt(1000, 2*time.Second), true, false},
		"a long stall":          {stallAt(1000, 4*time.Second), false, true},
	} {
		d := through(t, 100, time.Minute, 10_000, c.service)
		if d.KeptUp() != c.kept || d.Stopped != c.stopped {
			t.Errorf("%s: kept up %t: %+v", name, d.KeptUp(), d)
		}
		if name == "half as fast" && (!near(d.Achieved, 50) || !near(d.Records, 600)) {
			t.Errorf("%s: want 50 records/s, and a stop after 6 s: %+v", name, d)
		}
	}
}

func TestLostRecordIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		late := errors.New("late")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, late)
		defer cancel()
		p := newPass(0, 100, 100)
		_, err := p.run(ctx, maxBacklog, func(n int64) { p.arrived.Add(min(n, 1)) })
		if !errors.Is(err, late) {
			t.Errorf("got %v", err)
		}
	})
}

func TestSequenceVerifiesRecords(t *testing.T) {
	s := newSequence([]int64{5, 40, 0})
	record := func(n, offset int64) *kgo.Record {
		return &kgo.Record{Partition: s.partition(n), Offset: offset, Value: s.value(n)}
	}
	for _, c := range []struct {
		n, offset int64
		want      string
	}{
		{1, 40, ""}, {0, 5, ""}, {4, 41, ""},
		{4, 41, "consumed offset 41, want 42"},
		{6, 7, "consumed offset 7, want 6"},
		{4, 42, "not the one that was produced"}, // stored twice
		{5, 0, "not the one that was produced"},  // record 2 is lost
	} {
		n, err := s.verify(record(c.n, c.offset))
		if c.want == "" && (err != nil || n != c.n) || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("record %d at offset %d: got %d, %v; want %q", c.n, c.offset, n, err, c.want)
		}
	}
}
