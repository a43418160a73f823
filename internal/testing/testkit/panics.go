package testkit

import (
	"sync/atomic"
	"testing"

	"chronik/internal/base/contain"
)

// Injected is the value of a panic that a test causes on purpose.
const Injected = "injected panic"

// FailOnPanics fails the test if a panic is contained before its end; see package contain. Parallel
// tests fail together, because they share the process.
func FailOnPanics(t testing.TB) {
	var first atomic.Pointer[contain.Panic]
	stop := contain.Watch(func(p contain.Panic) {
		if p.Value != Injected {
			first.CompareAndSwap(nil, &p)
		}
	})
	t.Cleanup(func() {
		stop()
		if p := first.Load(); p != nil {
			t.Errorf("contained panic in this test or a parallel one: %s\n%s", p.Value, p.Stack)
		}
	})
}
