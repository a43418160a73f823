package inbox

import (
	"sync"

	"chronik/internal/base/chans"
)

// Inbox is a queue of events, in the order of Post. It has no limit of its own.
type Inbox struct {
	mu struct {
		sync.Mutex
		events []func()
		closed bool
	}
	wake chan struct{} // holds a value if there are events, or if the inbox is closed
}

// New returns an empty Inbox.
func New() *Inbox { return &Inbox{wake: make(chan struct{}, 1)} }

// Post appends an event. It does not block, and returns false if the inbox is closed.
func (b *Inbox) Post(event func()) bool {
	b.mu.Lock()
	closed := b.mu.closed
	if !closed {
		b.mu.events = append(b.mu.events, event)
	}
	b.mu.Unlock()
	chans.Signal(b.wake)
	return !closed
}

// Take waits for events and returns all of them, and true. Once the inbox is closed, it returns the
// remaining events and false. spare, the result of an earlier Take or nil, is reused.
func (b *Inbox) Take(spare []func()) ([]func(), bool) {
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

// Close makes Post refuse further events.
func (b *Inbox) Close() {
	b.mu.Lock()
	b.mu.closed = true
	b.mu.Unlock()
	chans.Signal(b.wake)
}
