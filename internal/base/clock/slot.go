package clock

import (
	"context"
	"sync"
)

// Slot is a mutex that may be held while its owner waits, for example for the disk. In a
// simulation, a goroutine that waits for a sync.Mutex stops the time; a goroutine that waits for a
// Slot does not. A node has several Slots for each partition, so a free Slot takes only 24 bytes.
// The zero value is free. Waiters get the slot in order of arrival.
type Slot struct {
	mu    sync.Mutex // held only while fields change, never during a wait
	taken bool
	queue *waiter
}

// waiter is a goroutine that waits for a Slot.
type waiter struct {
	given chan struct{} // closed when the goroutine has the slot
	next  *waiter
}

// Take takes the slot, and waits while another goroutine has it.
func (s *Slot) Take() { _ = s.TakeOrEnd(context.Background()) }

// TakeOrEnd is like Take, but if ctx ends first, it returns the context's error without the slot.
func (s *Slot) TakeOrEnd(ctx context.Context) error {
	s.mu.Lock()
	if !s.taken {
		s.taken = true
		s.mu.Unlock()
		return nil
	}
	t := &waiter{given: make(chan struct{})}
	last := &s.queue
	for *last != nil {
		last = &(*last).next
	}
	*last = t
	s.mu.Unlock()
	select {
	case <-t.given:
		return nil
	case <-ctx.Done():
	}
	if !s.withdraw(t) {
		s.Free() // the slot was granted meanwhile
	}
	return ctx.Err()
}

// withdraw removes a waiter from the queue. It returns false if the waiter has already been given
// the slot.
func (s *Slot) withdraw(t *waiter) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for at := &s.queue; *at != nil; at = &(*at).next {
		if *at == t {
			*at = t.next
			return true
		}
	}
	return false
}

// Free releases the slot, and passes it to the goroutine that has waited longest.
func (s *Slot) Free() {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch t := s.queue; {
	case !s.taken:
		panic("clock: free slot freed")
	case t != nil:
		s.queue = t.next
		close(t.given)
	default:
		s.taken = false
	}
}
