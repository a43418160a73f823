package coordinator

import (
	"context"
	"sync/atomic"
)

// Promise is the future answer of an operation. Waiters may give up at any time.
type Promise[R any] struct {
	settled atomic.Bool
	done    chan struct{}
	value   R
	err     error
}

// NewPromise returns a promise without an answer.
func NewPromise[R any]() *Promise[R] { return &Promise[R]{done: make(chan struct{})} }

// Failed returns a promise with an error as its answer.
func Failed[R any](err error) *Promise[R] {
	p := NewPromise[R]()
	p.Fail(err)
	return p
}

// Wait returns the answer, or the error of ctx if that ends first.
func (p *Promise[R]) Wait(ctx context.Context) (R, error) {
	select {
	case <-p.done:
		return p.value, p.err
	default:
	}
	select {
	case <-p.done:
		return p.value, p.err
	case <-ctx.Done():
		var none R
		return none, ctx.Err()
	}
}

// Done reports whether the promise has an answer.
func (p *Promise[R]) Done() bool { return p.settled.Load() }

// Begun reports false once the promise has failed because the operation did not start; see
// NeverBegun.
func (p *Promise[R]) Begun() bool {
	if !p.Done() {
		return true
	}
	<-p.done // is closed right after Done becomes true
	return !NeverBegun(p.err)
}

// Fail sets an error as the answer, unless the promise already has an answer.
func (p *Promise[R]) Fail(err error) {
	if p.settled.CompareAndSwap(false, true) {
		p.err = err
		close(p.done)
	}
}

// Resolve sets the answer, unless the promise already has one. Operations use Answer instead.
func (p *Promise[R]) Resolve(value R) {
	if p.settled.CompareAndSwap(false, true) {
		p.value = value
		close(p.done)
	}
}

// Answer sets the answer of an operation. The answer is delivered once all records that the
// operation read or wrote are committed, and becomes an error if they are not.
func Answer[R any](tx *Tx, p *Promise[R], value R) {
	tx.answers = append(tx.answers, answer[R]{p, value, nil})
}

// Refuse is Answer with an error.
func Refuse[R any](tx *Tx, p *Promise[R], err error) {
	var none R
	tx.answers = append(tx.answers, answer[R]{p, none, err})
}

// settler is an answer that waits for a commit.
type settler interface {
	settle()
	fail(err error)
}

type answer[R any] struct {
	promise *Promise[R]
	value   R
	err     error
}

func (a answer[R]) settle() {
	if a.err != nil {
		a.promise.Fail(a.err)
	} else {
		a.promise.Resolve(a.value)
	}
}

func (a answer[R]) fail(err error) { a.promise.Fail(err) }
