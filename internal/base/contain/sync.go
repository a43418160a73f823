package contain

import (
	"sync"
	"sync/atomic"
)

// Mutex is a sync.Mutex for state that outlives a request or job. A panic under it ends the
// process, because the state may be half changed.
type Mutex struct{ sync.Mutex }

// Unlock notices a panic only if it is the deferred function itself, as in `defer mu.Unlock()`.
func (m *Mutex) Unlock() {
	if value := recover(); value != nil {
		exit(value, underLock)
	}
	m.Mutex.Unlock()
}

// RWMutex is like [Mutex]. A panic under the read lock has changed nothing, and is contained.
type RWMutex struct{ sync.RWMutex }

// Unlock is like [Mutex.Unlock].
func (m *RWMutex) Unlock() {
	if value := recover(); value != nil {
		exit(value, underLock)
	}
	m.RWMutex.Unlock()
}

const underLock = "a lock of shared state was held"

// Group is a sync.WaitGroup for the goroutines of one request or job. A panic in one of them
// continues in Wait, so that the caller never takes a missing result for an empty one.
type Group struct {
	running  sync.WaitGroup
	panicked atomic.Bool
}

// Go calls f in a goroutine, with [Run].
func (g *Group) Go(f func()) {
	g.running.Go(func() {
		if Run(f) != nil {
			g.panicked.Store(true)
		}
	})
}

// Wait waits for all goroutines, and then panics if one of them has.
func (g *Group) Wait() {
	g.running.Wait()
	if g.panicked.Load() {
		panic(ErrPanic)
	}
}
