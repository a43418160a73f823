package testkit

import (
	"context"
	"iter"
	"os"
	"regexp"
	"runtime"
	"runtime/pprof"
	"strconv"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/service"
)

// Seeds yields the seeds that a test of random histories runs: 1 to n, or 1 to short with -short
// and in a plain `go test` without build tags. CHRONIK_SEEDS=m replaces n and short; CHRONIK_SEED=s
// runs only s. It stops after a seed with which the test failed.
func Seeds(t testing.TB, n, short uint64) iter.Seq[uint64] {
	t.Helper()
	first, last := uint64(1), n
	if testing.Short() || untagged() {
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

// Run runs a service until stop is called, or else until the cleanup of the test.
func Run(t testing.TB, run func(context.Context)) (stop func()) {
	stop = service.Start(t.Context(), run)
	t.Cleanup(stop)
	return stop
}

// Stacks returns the stacks of all goroutines that run the project's code, listing equal stacks
// once, so that a test that times out shows what it waited for.
func Stacks() string {
	var all, ours strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&all, 1); err != nil {
		return err.Error()
	}
	for stack := range strings.SplitSeq(all.String(), "\n\n") {
		if strings.Contains(stack, "chronik/internal/") {
			ours.WriteString(addresses.ReplaceAllString(stack, ""))
			ours.WriteString("\n\n")
		}
	}
	return ours.String()
}

// addresses are the machine addresses in a goroutine profile.
var addresses = regexp.MustCompile(`(?m)(^#)?\t?0x[0-9a-f]+\t?|( @( 0x[0-9a-f]+)+)`)

// Words splits a command line or a list of settings at spaces, but not inside the directory of
// temporary files, whose name may have some.
func Words(text string) []string {
	const mark = "\x00"
	dir := strings.TrimSuffix(os.TempDir(), "/")
	words := strings.Fields(strings.ReplaceAll(text, dir+"/", mark))
	for i := range words {
		words[i] = strings.ReplaceAll(words[i], mark, dir+"/")
	}
	return words
}

// HeapOf returns how many bytes each of n values from build keeps in memory. The result depends
// neither on time nor on other processes, but no other goroutine should allocate meanwhile.
func HeapOf(n int, build func(i int) any) int64 {
	values := make([]any, n)
	before := liveHeap()
	for i := range values {
		values[i] = build(i)
	}
	each := (liveHeap() - before) / int64(n)
	runtime.KeepAlive(values)
	return each
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // the second collection empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
