//go:build integration

package contain

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
)

// deep calls f below n frames.
func deep(n int, f func()) {
	if n == 0 {
		f()
		return
	}
	deep(n-1, f)
}

// panicking is a clock whose timers cannot be created.
type panicking struct{ clock.System }

func (panicking) NewTimer(time.Duration) clock.Timer {
	deep(200, func() { panic("a bug") })
	return nil
}

func TestProcessEnds(t *testing.T) {
	const variable = "CHRONIK_TEST_PANIC"
	var state struct {
		Mutex
		rw RWMutex
	}
	beyond := func() { clock.Sleep(t.Context(), panicking{}, time.Second) } // package clock is beyond the border
	cases := map[string]struct {
		run  func()
		want string
	}{
		"callback": {beyond, "it has interrupted base/clock/"},
		"goroutine": {func() {
			var g Group
			g.Go(beyond)
			g.Wait()
		}, "it has interrupted base/clock/"},
		"lock": {func() {
			state.Lock()
			defer state.Unlock()
			panic("a bug")
		}, underLock},
		"write lock": {func() {
			state.rw.Lock()
			defer state.rw.Unlock()
			panic("a bug")
		}, underLock},
	}
	if name := os.Getenv(variable); name != "" {
		defer func() { _ = recover() }() // as net/http does
		_ = Run(cases[name].run)
		return
	}
	for name, c := range cases {
		child := exec.Command(os.Args[0], "-test.run=^TestProcessEnds$")
		child.Env = append(os.Environ(), variable+"="+name)
		out, err := child.CombinedOutput()
		failed, _ := errors.AsType[*exec.ExitError](err)
		if text := string(out); failed == nil || failed.ExitCode() != 2 || !strings.Contains(text, "panic: a bug") || !strings.Contains(text, c.want) {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
}

func TestNoAllocation(t *testing.T) {
	n := 0
	if allocations := testing.AllocsPerRun(100, func() {
		_ = Run(func() { n++ })
		n, _ = Get(func() (int, error) { return n + 1, nil })
	}); allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}
