package controller

import "sync"

// inbox is the queue of the loop's events, in order of post. It does not block and has no limit of
// its own: calls are limited by callsMax, other events by the number of outstanding operations.
type inbox struct {
	mu struct {
		sync.Mutex
		events []func()
		closed bool
	}
	wake chan struct{} // holds a token if there are events or the inbox is closed
}

func newInbox() *inbox { return &inbox{wake: make(chan struct{}, 1)} }

// post appends an event. It returns false if the inbox is closed.
func (b *inbox) post(event func()) bool {
	b.mu.Lock()
	closed := b.mu.closed
	if !closed {
		b.mu.events = append(b.mu.events, event)
	}
	b.mu.Unlock()
	b.signal()
	return !closed
}

func (b *inbox) signal() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// take waits for events and returns all of them, and true. Once the inbox is closed, it returns the
// remaining events and false.
func (b *inbox) take(spare []func()) ([]func(), bool) {
	for {
		<-b.wake
		b.mu.Lock()
		events, closed := b.mu.events, b.mu.closed
		b.mu.events = spare[:0]
		b.mu.Unlock()
		if closed || len(events) > 0 {
			return events, !closed
		}
		spare = events
	}
}

func (b *inbox) close() {
	b.mu.Lock()
	b.mu.closed = true
	b.mu.Unlock()
	b.signal()
}
