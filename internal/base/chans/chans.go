package chans

import (
	"context"
	"sync"
)

// Signal wakes the receiver of c without blocking. c must have a capacity of one, so that a signal
// is kept while the receiver is busy. Signals that have not been received yet merge into one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Closed reports without blocking whether c is closed. Nothing must be sent on c.
func Closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// A Semaphore limits concurrent work to n slots. Create one with make(Semaphore, n). Its length is
// the number of slots in use.
type Semaphore chan struct{}

// Acquire waits for a slot, or returns the error of ctx.
func (s Semaphore) Acquire(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Take waits for a slot, however long that takes.
func (s Semaphore) Take() { s <- struct{}{} }

// TryAcquire takes a slot if one is free, and reports whether it did.
func (s Semaphore) TryAcquire() bool {
	select {
	case s <- struct{}{}:
		return true
	default:
		return false
	}
}

// Release returns a slot.
func (s Semaphore) Release() { <-s }

// OnceValue is sync.OnceValue for concurrent callers of a load that waits, such as for another
// node. They wait on a channel, because a wait for a mutex would stop the fake time of tests.
func OnceValue[T any](load func() T) func() T {
	value, turn := sync.OnceValue(load), make(Semaphore, 1)
	return func() T {
		turn.Take()
		defer turn.Release()
		return value()
	}
}

// OnceValues is [OnceValue] for a load that can fail.
func OnceValues[T any](load func() (T, error)) func() (T, error) {
	var value T
	loaded := OnceValue(func() (err error) {
		value, err = load()
		return err
	})
	return func() (T, error) {
		err := loaded()
		return value, err
	}
}
