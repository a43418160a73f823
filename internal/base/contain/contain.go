package contain

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
)

// Message is the log message of a contained panic, by which tests find it in a node's output.
const Message = "a bug has ended a request or job; please report it"

var (
	// ErrPanic is the error of a function that has panicked. It is for clients, so it lacks the
	// panic's value, which may quote records.
	ErrPanic = errors.New("internal error; the node's log has the details")
	// ErrAbort is the value of a panic that is no bug, but ends a response that cannot be
	// completed. Do returns it without a report.
	ErrAbort = errors.New("the response is incomplete")
)

// Panic describes a contained panic.
type Panic struct {
	Value string
	Site  string // the innermost line of this module, such as "views/search/scan.go:120"
	Stack string
}

// Do returns the result of f, or [ErrPanic] if f panics. If the panic is beyond the border, Do ends
// the process. Do does not allocate unless f panics.
func Do(f func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			site, beyond := inspect()
			if beyond != "" {
				exit(value, "it has interrupted "+beyond)
			}
			err = report(value, site)
		}
	}()
	return f()
}

// Run is [Do] for a function without a result.
func Run(f func()) error {
	return Do(func() error {
		f()
		return nil
	})
}

// Get is [Do] for a function with a value, which is zero after a panic.
func Get[T any](f func() (T, error)) (value T, err error) {
	err = Do(func() (err error) {
		value, err = f()
		return err
	})
	return value, err
}

// Func returns a function that calls f with [Do], for an errgroup.Group.
func Func(f func() error) func() error { return func() error { return Do(f) } }

// Recover is deferred by parsers, and turns a panic into [ErrPanic]. It cannot tell which functions
// the panic has left, so it is only for code that calls nothing beyond the border.
func Recover(err *error) {
	if value := recover(); value != nil {
		site, _ := inspect()
		*err = report(value, site)
	}
}

// The pauses of Restarting.
const restartMin, restartMax = time.Second, time.Minute

// Restarting returns a function that calls run, and after each panic pauses and calls it again. It
// returns when run has returned or its context has ended.
func Restarting(c clock.Clock, run func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		for panics := 0; Run(func() { run(ctx) }) != nil; panics++ {
			if !clock.Sleep(ctx, c, pace.Backoff(restartMin, restartMax, panics)) {
				return
			}
		}
	}
}

// watchers has a *func(Panic) as the key for each call of Watch.
var watchers sync.Map

// Watch calls see for each panic that is contained in this process, until stop is called. see runs
// in the goroutine that has panicked.
func Watch(see func(Panic)) (stop func()) {
	watchers.Store(&see, nil)
	return func() { watchers.Delete(&see) }
}

// report tells the watchers of a panic, and returns its error.
func report(value any, site string) error {
	switch value {
	case ErrAbort:
		return ErrAbort
	case ErrPanic: // raised by Group.Wait, and reported before
		return ErrPanic
	}
	p := Panic{Value: fmt.Sprint(value), Site: site, Stack: string(debug.Stack())}
	for see := range watchers.Range {
		(*see.(*func(Panic)))(p)
	}
	return ErrPanic
}

// exit ends the process with a panic in a new goroutine. In this one, net/http, text/template or
// Prometheus's library would recover from it. Unlike a message and os.Exit, a panic stops all
// goroutines before it writes, so a blocked standard error does not keep the node running.
func exit(value any, why string) {
	text := fmt.Sprintf("%v\nThe process ends, because %s.\n%s", value, why, debug.Stack())
	go func() { panic(text) }()
	select {}
}
