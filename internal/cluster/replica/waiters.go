package replica

import (
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// Acknowledged receives the result of Await.
type Acknowledged interface {
	// Acknowledged is called once, under the partition's mutex: it must not block, and must not
	// call the partition.
	Acknowledged(err error)
}

// waiter waits until a partition reaches an offset. Waiters are reused, so that acknowledgements do
// not allocate.
type waiter struct {
	end      kafka.Offset
	to       Acknowledged // the receiver that was passed to Await; nil if a goroutine receives from done
	done     chan error   // capacity 1: answering never blocks
	deadline time.Time    // zero if there is none, and while the waiter is unused

	// The timer keeps running after an answer, and checks the deadline when it fires: setting and
	// stopping it for each wait would cost more than the rest of the wait.
	timer  clock.Timer // nil before the first deadline
	firing time.Time   // when the timer fires; zero if it is stopped
}

// waitQueue has the waiters sorted by offset. It is guarded by Partition.mu.
type waitQueue struct {
	waiting []*waiter // sorted by end; waiting[:head] were answered
	head    int
	free    []*waiter
	closed  bool // the queue is closed: waiters are not reused, so that no timer remains
}

const freeWaitersMax = 256

// add registers a waiter for the offset. It searches from the back, because the offset is nearly
// always the newest.
func (q *waitQueue) add(end kafka.Offset) *waiter {
	var w *waiter
	if n := len(q.free); n > 0 {
		w, q.free = q.free[n-1], q.free[:n-1]
	} else {
		w = &waiter{done: make(chan error, 1)}
	}
	w.end = end
	if q.head > 0 && len(q.waiting) == cap(q.waiting) {
		n := copy(q.waiting, q.waiting[q.head:])
		clear(q.waiting[n:])
		q.waiting, q.head = q.waiting[:n], 0
	}
	at := len(q.waiting)
	for at > q.head && q.waiting[at-1].end > end {
		at--
	}
	q.waiting = slices.Insert(q.waiting, at, w)
	return w
}

// reached answers the waiters for offsets up to end, lowest first.
func (q *waitQueue) reached(end kafka.Offset) {
	for q.head < len(q.waiting) && q.waiting[q.head].end <= end {
		q.answer(nil)
	}
}

// fail answers all waiters with err.
func (q *waitQueue) fail(err error) {
	for q.head < len(q.waiting) {
		q.answer(err)
	}
}

func (q *waitQueue) answer(err error) {
	w := q.waiting[q.head]
	q.waiting[q.head] = nil
	q.head++
	if q.head == len(q.waiting) {
		q.waiting, q.head = q.waiting[:0], 0
	}
	q.deliver(w, err)
}

// deliver gives the answer to a waiter that is no longer in the queue.
func (q *waitQueue) deliver(w *waiter, err error) {
	if w.to == nil {
		w.done <- err
		return
	}
	to := w.to
	q.release(w)
	to.Acknowledged(err)
}

// withdraw removes the waiter of an Await. It returns false if the waiter was already answered.
func (q *waitQueue) withdraw(to Acknowledged) bool {
	for _, w := range q.waiting[q.head:] {
		if w.to == to {
			q.remove(w)
			q.release(w)
			return true
		}
	}
	return false
}

// remove removes a waiter that gave up. It returns false if the waiter was already answered; the
// answer is in done.
func (q *waitQueue) remove(w *waiter) bool {
	at := slices.Index(q.waiting[q.head:], w)
	if at < 0 {
		return false
	}
	q.waiting = slices.Delete(q.waiting, q.head+at, q.head+at+1)
	if q.head == len(q.waiting) {
		q.waiting, q.head = q.waiting[:0], 0
	}
	return true
}

// release returns a waiter for reuse, after its answer was received or it was removed.
func (q *waitQueue) release(w *waiter) {
	w.deadline, w.to = time.Time{}, nil
	if len(q.free) < freeWaitersMax && !q.closed {
		q.free = append(q.free, w)
	} else {
		w.stop()
	}
}

// close answers all waiters with err and stops their reuse.
func (q *waitQueue) close(err error) {
	q.fail(err)
	q.closed = true
	for _, w := range q.free {
		w.stop()
	}
	q.free = nil
}

// stop stops the timer of a waiter that will not be reused. The timer would keep the partition in
// memory until it fires.
func (w *waiter) stop() {
	if w.timer != nil {
		w.timer.Stop()
	}
}

// len returns the number of waiters.
func (q *waitQueue) len() int { return len(q.waiting) - q.head }
