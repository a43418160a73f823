package testkit

import (
	"iter"
	"os"
	"strconv"
	"testing"
	"time"
)

// Seeds yields the seeds that a test of random histories runs: 1 to n, or 1 to short with -short.
// CHRONIK_SEEDS=m replaces n and short; CHRONIK_SEED=s runs only s. It stops after a seed with
// which the test failed.
func Seeds(t testing.TB, n, short uint64) iter.Seq[uint64] {
	t.Helper()
	first, last := uint64(1), n
	if testing.Short() {
		last = short
	}
	if v, ok := environment(t, "CHRONIK_SEEDS"); ok {
		last = v
	}
	if v, ok := environment(t, "CHRONIK_SEED"); ok {
		first, last = v, v
	}
	return func(yield func(uint64) bool) {
		for seed := first; seed <= last && !t.Failed() && yield(seed); seed++ {
		}
	}
}

func environment(t testing.TB, name string) (uint64, bool) {
	t.Helper()
	s := os.Getenv(name)
	if s == "" {
		return 0, false
	}
	v, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return v, true
}

// patience is the Limit for conditions.
const patience = 3 * time.Minute

// Eventually polls condition until it returns true. The test fails with what, the name of the
// condition, after three minutes, or later on a busy machine. Polling takes at most a quarter of
// the time, because it slows down what the test waits for.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for limit := NewLimit(patience); ; {
		began := time.Now()
		if condition() {
			return
		}
		if limit.Over() {
			t.Fatalf("not within %v: %s\n%s", patience, what, Stacks())
		}
		time.Sleep(min(max(2*time.Millisecond, 3*time.Since(began)), 100*time.Millisecond))
	}
}
