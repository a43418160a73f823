package buckettest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/testkit"
)

// TestMemFails creates objects under each fault and checks that the errors say what they must, and
// what each fault leaves behind.
func TestMemFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := testkit.Context(t, time.Minute)
		for _, test := range []struct {
			faults     Faults
			exists     bool
			unfinished int
			retryAfter time.Duration
		}{
			{Faults{Away: true}, false, 0, 0},
			{Faults{SlowDown: 1}, false, 0, time.Second},
			{Faults{Timeout: 1, TimeoutAfter: time.Millisecond}, false, 0, 0},
			{Faults{Lost: 1, DelayMax: time.Millisecond}, true, 0, 0},
			{Faults{Half: 1}, false, 1, 0},
		} {
			m := NewMem(clock.System{}, 1)
			m.SetFaults(test.faults)
			err := m.Create(ctx, "a", strings.NewReader("content"), 7)
			var e *bucket.Error
			if !errors.As(err, &e) || !errors.Is(err, bucket.ErrUnavailable) || e.Key != "a" ||
				!strings.Contains(err.Error(), m.Name()) {
				t.Errorf("%+v: %v; want %v with bucket and key", test.faults, err, bucket.ErrUnavailable)
			} else if e.RetryAfter != test.retryAfter {
				t.Errorf("%+v: retry after %v", test.faults, e.RetryAfter)
			}
			m.SetFaults(Faults{})
			_, err = m.Stat(ctx, "a")
			unfinished, sweepErr := m.Sweep(ctx, "", time.Now().Add(time.Hour))
			if (err == nil) != test.exists || unfinished != test.unfinished || sweepErr != nil {
				t.Errorf("%+v: stat returns %v, %d unfinished uploads, %v", test.faults, err, unfinished, sweepErr)
			}
		}
	})
}

func TestMemFailuresFollowTheSeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		history := func(seed uint64) string {
			m := NewMem(clock.System{}, seed)
			m.SetFaults(Faults{SlowDown: 0.3, Lost: 0.3})
			var results []error
			for i := range 50 {
				results = append(results, m.Create(t.Context(), fmt.Sprint(i), strings.NewReader(""), 0))
			}
			return fmt.Sprint(results, m.Calls("create"))
		}
		first := history(1)
		if first != history(1) || first == history(2) {
			t.Error("the same seed must fail the same calls, another seed others")
		}
	})
}

func TestMemIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMem(clock.System{}, 1)
		if err := m.Create(t.Context(), "a", strings.NewReader("1234567890"), 10); err != nil {
			t.Fatal(err)
		}
		m.SetFaults(Faults{BytesPerSecond: 1000})
		begun := time.Now()
		if _, err := bucket.ReadAll(t.Context(), m, "a", 100); err != nil || time.Since(begun) < 10*time.Millisecond {
			t.Errorf("%v after %v", err, time.Since(begun))
		}
		if !m.Corrupt("a", 9, 1) || m.Corrupt("a", 10, 1) {
			t.Error("Corrupt must find byte 9 of 10, not byte 10")
		}
		if got, err := bucket.ReadAll(t.Context(), m, "a", 100); err != nil || string(got) != "1234567891" {
			t.Errorf("%q, %v", got, err)
		}
	})
}
