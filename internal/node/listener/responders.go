package listener

import (
	"runtime"
	"sync"
)

// responders are the goroutines that take over the write side of connections whose replies have
// become ready, such as all Produce requests of a group commit. They never block.
type responders struct {
	mu struct {
		sync.Mutex
		ready  []*connection // the connections from index first on are waiting
		first  int
		idle   int
		closed bool
	}
	work *sync.Cond
	done sync.WaitGroup
}

// respondersShare is the number of connections that a responder takes at once. More connections are
// shared among several responders.
const respondersShare = 4

func (r *responders) init() { r.work = sync.NewCond(&r.mu.Mutex) }

func (r *responders) start() {
	for range runtime.GOMAXPROCS(0) {
		r.done.Go(r.run)
	}
}

// close ends the goroutines.
func (r *responders) close() {
	r.mu.Lock()
	r.mu.closed = true
	r.mu.Unlock()
	r.work.Broadcast()
	r.done.Wait()
}

// add hands a connection's write side to a responder.
func (r *responders) add(c *connection) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.first > 0 && len(r.mu.ready) == cap(r.mu.ready) {
		n := copy(r.mu.ready, r.mu.ready[r.mu.first:])
		clear(r.mu.ready[n:])
		r.mu.ready, r.mu.first = r.mu.ready[:n], 0
	}
	r.mu.ready = append(r.mu.ready, c)
	if n := len(r.mu.ready) - r.mu.first; r.mu.idle > 0 && n%respondersShare == 1 {
		r.work.Signal()
	}
}

func (r *responders) run() {
	var share [respondersShare]*connection
	for n := r.take(&share); n > 0; n = r.take(&share) {
		for i, c := range share[:n] {
			share[i] = nil
			c.respondReady(false)
		}
	}
}

// take waits for connections. It returns 0 after close.
func (r *responders) take(share *[respondersShare]*connection) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.mu.first == len(r.mu.ready) {
		if r.mu.closed {
			return 0
		}
		r.mu.idle++
		r.work.Wait()
		r.mu.idle--
	}
	n := copy(share[:], r.mu.ready[r.mu.first:])
	clear(r.mu.ready[r.mu.first : r.mu.first+n])
	if r.mu.first += n; r.mu.first == len(r.mu.ready) {
		r.mu.ready, r.mu.first = r.mu.ready[:0], 0
	}
	return n
}
