package wire

import (
	"errors"
	"sync"
	"sync/atomic"
)

// ErrCanceled is returned when the done channel is closed while Acquire waits.
var ErrCanceled = errors.New("canceled while waiting for memory")

// Budget limits the memory that is reserved by many connections. Callers that need more than is
// available wait in a queue, so that small requests do not starve a large one.
type Budget struct {
	limit   int64
	used    atomic.Int64
	waiting atomic.Int32
	mu      struct {
		sync.Mutex
		queue []*budgetWaiter
	}
}

type budgetWaiter struct {
	n       int64
	granted chan struct{}
}

// NewBudget returns a budget of limit bytes.
func NewBudget(limit int64) *Budget { return &Budget{limit: limit} }

// Used returns the number of reserved bytes.
func (b *Budget) Used() int64 { return b.used.Load() }

// Waiting reports whether a call of Acquire waits.
func (b *Budget) Waiting() bool { return b.waiting.Load() > 0 }

// TryAcquire reserves n bytes if they are available and no call of Acquire waits.
func (b *Budget) TryAcquire(n int64) bool {
	return b.waiting.Load() == 0 && b.take(n)
}

func (b *Budget) take(n int64) bool {
	for {
		used := b.used.Load()
		if used+n > b.limit {
			return false
		}
		if b.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
}

// Force reserves n bytes, even beyond the limit, for memory that is already allocated.
func (b *Budget) Force(n int64) { b.used.Add(n) }

// Acquire reserves n bytes. It waits until they are available, or returns ErrCanceled once done is
// closed. n must not exceed the limit.
func (b *Budget) Acquire(n int64, done <-chan struct{}) error {
	if b.TryAcquire(n) {
		return nil
	}
	w := &budgetWaiter{n: n, granted: make(chan struct{})}
	b.mu.Lock()
	b.mu.queue = append(b.mu.queue, w)
	b.waiting.Add(1)
	b.grantLocked() // Release may have been called before waiting was incremented
	b.mu.Unlock()
	select {
	case <-w.granted:
		return nil
	case <-done:
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, other := range b.mu.queue {
		if other == w {
			b.mu.queue = append(b.mu.queue[:i], b.mu.queue[i+1:]...)
			b.waiting.Add(-1)
			b.grantLocked() // the next waiter may need less
			return ErrCanceled
		}
	}
	b.used.Add(-n) // the bytes were granted in the meantime; give them back
	b.grantLocked()
	return ErrCanceled
}

// AcquireLarge is like Acquire for work of any size, and returns how many bytes it has reserved.
// That is at most just over half of the limit. So no two such pieces of work run at once, and yet
// none has to wait until the budget is empty.
func (b *Budget) AcquireLarge(n int64, done <-chan struct{}) (reserved int64, err error) {
	n = min(n, b.limit/2+1)
	if err := b.Acquire(n, done); err != nil {
		return 0, err
	}
	return n, nil
}

// Release releases n reserved bytes.
func (b *Budget) Release(n int64) {
	b.used.Add(-n)
	if b.waiting.Load() == 0 {
		return
	}
	b.mu.Lock()
	b.grantLocked()
	b.mu.Unlock()
}

func (b *Budget) grantLocked() {
	for len(b.mu.queue) > 0 && b.take(b.mu.queue[0].n) {
		close(b.mu.queue[0].granted)
		b.mu.queue[0] = nil
		b.mu.queue = b.mu.queue[1:]
		b.waiting.Add(-1)
	}
}
