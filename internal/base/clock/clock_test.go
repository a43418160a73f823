package clock

import (
	"math"
	"testing"
	"time"
)

func TestLogLimit(t *testing.T) {
	var l LogLimit[int]
	now := time.Unix(1000, 0)
	allow := func(key, suppressed int, ok bool) {
		t.Helper()
		if n, allowed := l.Allow(key, now); n != suppressed || allowed != ok {
			t.Fatalf("key %d: %d suppressed, allowed %v; want %d, %v", key, n, allowed, suppressed, ok)
		}
	}
	allow(1, 0, true)
	allow(2, 0, true)
	allow(1, 0, false)
	now = now.Add(LogPause - 1)
	allow(1, 0, false)
	now = now.Add(1)
	allow(1, 2, true)
	allow(1, 0, false)
	allow(2, 0, true)
}

// TestLogLimitOfManyKeys checks that a client that changes its name each time does not get a line
// for each name.
func TestLogLimitOfManyKeys(t *testing.T) {
	var l LogLimit[int]
	now, lines := time.Unix(1000, 0), 0
	for key := range 10_000 {
		if _, ok := l.Allow(key+1, now); ok {
			lines++
		}
	}
	if lines != maxLogKeys+1 || len(l.keys) != maxLogKeys+1 {
		t.Errorf("%d lines, %d keys", lines, len(l.keys))
	}
	now = now.Add(LogPause)
	if n, ok := l.Allow(10_001, now); n != 0 || !ok || len(l.keys) != 1 {
		t.Errorf("a minute later: %d suppressed, %v, %d keys", n, ok, len(l.keys))
	}
}

func TestMillis(t *testing.T) {
	for _, c := range []struct {
		n    int64
		want time.Duration
	}{
		{0, 0}, {-1, -time.Millisecond}, {1500, 1500 * time.Millisecond}, {9_223_372_036_854, 9_223_372_036_854 * time.Millisecond},
		{9_223_372_036_855, math.MaxInt64}, {math.MaxInt64, math.MaxInt64}, {math.MinInt64, math.MinInt64},
	} {
		if got := Millis(c.n); got != c.want {
			t.Errorf("Millis(%d) = %d, want %d", c.n, got, c.want)
		}
	}
	const most, least = math.MaxInt64, math.MinInt64
	for _, c := range [][3]int64{{1, 2, 3}, {1, -2, -1}, {1, most, most}, {most, most, most}, {most, -1, most - 1}, {-1, least, least}, {least, 1, least + 1}} {
		if got := AddMillis(c[0], c[1]); got != c[2] {
			t.Errorf("AddMillis(%d, %d) = %d, want %d", c[0], c[1], got, c[2])
		}
	}
}
