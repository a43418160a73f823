package invariant

import (
	"errors"
	"fmt"
	"log/slog"
	"path"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
)

// Message is the log message of a violation, and a part of its error and of its panic in a test.
// Tests find violations in a node's output by it.
const Message = "an invariant is broken: this is a bug in chronik, please report it"

// ErrBroken is the cause of all errors of Broken.
var ErrBroken = errors.New(Message)

// Violation describes a broken invariant.
type Violation struct {
	What string
	Site string // the line of the assertion, such as "replica/invariants.go:40"
}

// Broken reports a broken invariant, and returns the error with which the caller refuses its step.
// In a test, it panics.
func Broken(format string, args ...any) error { return report(fmt.Sprintf(format, args...)) }

// Report is like [Broken], for a caller that goes on.
func Report(format string, args ...any) { _ = report(fmt.Sprintf(format, args...)) }

// InTest reports whether the process is a test, which can afford checks that cost much.
func InTest() bool { return testing.Testing() }

// unwatched is for a process that runs no node, such as `chronik recover`.
var unwatched Tally

func report(what string) error {
	err := fmt.Errorf("%s (%w)", what, ErrBroken)
	if testing.Testing() && catching.Load() == 0 {
		panic(err)
	}
	_, file, line, _ := runtime.Caller(2)
	v := Violation{What: what, Site: fmt.Sprintf("%s/%s:%d", path.Base(path.Dir(file)), path.Base(file), line)}
	watched := false
	for see := range watchers.Range {
		(*see.(*func(Violation)))(v)
		watched = true
	}
	if !watched {
		unwatched.Add(v, slog.Default())
	}
	return err
}

// watchers has a *func(Violation) as the key for each call of Watch.
var watchers sync.Map

// Watch calls see for each violation in this process, until stop is called. see runs in the
// goroutine of the assertion, which may hold any lock.
func Watch(see func(Violation)) (stop func()) {
	watchers.Store(&see, nil)
	return func() { watchers.Delete(&see) }
}

// Tally counts violations, and logs the first one of each site. The zero value is ready to use.
type Tally struct {
	total atomic.Int64
	sites sync.Map
}

// Add counts a violation. It logs the caller's stack, so call it from the function given to Watch.
func (t *Tally) Add(v Violation, logger *slog.Logger) {
	t.total.Add(1)
	if _, known := t.sites.LoadOrStore(v.Site, nil); !known {
		logger.Error(Message, "what", v.What, "at", v.Site, "stack", string(debug.Stack()))
	}
}

// Total returns the number of violations.
func (t *Tally) Total() int64 { return t.total.Load() }

// catching counts the running calls of Catch.
var catching atomic.Int32

// Catch is for tests of assertions. While do runs, violations have the effect that they have in
// production, and Catch returns them. It affects the whole process, so the test must not be
// parallel.
func Catch(do func()) []Violation {
	var mu sync.Mutex
	var caught []Violation
	defer Watch(func(v Violation) {
		mu.Lock()
		defer mu.Unlock()
		caught = append(caught, v)
	})()
	catching.Add(1)
	defer catching.Add(-1)
	do()
	mu.Lock()
	defer mu.Unlock()
	return caught
}
