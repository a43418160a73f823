package listener

import (
	"runtime"
	"sync"

	"chronik/internal/node/kafka/kafkaapi"
)

// One goroutine at a time owns a connection's write side and sends its responses. The ownership is
// handed around: to the read loop after a request, to a responder when a waiting reply becomes
// ready, or to the write loop, which is the only one that may block.
//
// A write loop for each connection would be simpler. But when one group commit acknowledges the
// Produce requests of 1,000 connections, it would wake 1,000 goroutines for one small write each.
// Here a few responders do these writes.
//
// connection.wakeups counts the calls for work. The goroutine that raises it from 0 becomes the
// owner; the others leave their work to the owner. The owner resets it to 0 only if it has not
// changed since the owner last checked the replies, so no wakeup is lost.

// wake makes sure that some goroutine checks whether the connection has responses to send. It does
// not block.
func (c *connection) wake() {
	switch {
	case c.wakeups.Add(1) > 1:
	case c.raw == nil: // without access to the raw socket, any write may block
		c.handOff()
	default:
		c.server.responders.add(c)
	}
}

// enqueue adds a request after the requests in progress, and responds to it if that does not block.
func (c *connection) enqueue(it *inflight) {
	select {
	case c.queue <- it:
	default:
		select {
		case c.queue <- it:
		case <-c.ctx.Done():
			// The queue is full because a reply still waits. The connection has ended, so wake the
			// goroutine that responds: nothing else would cancel that reply.
			c.wake()
			c.queue <- it
		}
	}
	if c.wakeups.Add(1) == 1 {
		c.respondReady(false)
	}
}

// respondReady sends responses until all remaining replies wait, and then gives up the ownership of
// the write side (see the top of this file), which the caller must have. If a step may block and
// mayBlock is false, it leaves the rest to the write loop.
func (c *connection) respondReady(mayBlock bool) {
	for {
		wakeups := c.wakeups.Load()
		if !c.advance(mayBlock) {
			c.handOff()
			return
		}
		if c.wakeups.CompareAndSwap(wakeups, 0) {
			return
		}
	}
}

// handOff lets the connection's write loop, which may block, send the next responses.
func (c *connection) handOff() {
	c.startWriting()
	c.blocking <- struct{}{} // does not block: only the one goroutine in charge of responding sends
}

// startWriting starts the connection's write loop unless it runs already. It starts on demand
// because many connections of producers need it only when they end.
func (c *connection) startWriting() {
	if c.writes.CompareAndSwap(false, true) {
		c.server.goroutines.Add(1)
		go c.writeLoop()
	}
}

// writeLoop sends the connection's responses whenever that may block. It ends after the last
// response.
func (c *connection) writeLoop() {
	defer c.server.goroutines.Done()
	for range c.blocking {
		if c.respondReady(true); c.finished.Load() {
			break
		}
	}
	c.api.End()
	c.fetchPlace.Leave()
	if !c.broken.Load() {
		c.closeGracefully()
	}
	if c.linger != nil {
		c.linger.Stop()
	}
	c.cancel()
	c.server.forget(c)
}

// advance runs the replies in order and writes their responses, several at once if possible, until
// nothing is left to do or a reply waits. It returns false if the next step may block, unless
// mayBlock is set. After the connection is closed, the replies still run, so that they can release
// their resources.
func (c *connection) advance(mayBlock bool) bool {
	for !c.finished.Load() {
		if c.last {
			if !c.flushed(mayBlock) {
				return false
			}
			c.end()
			c.last = false
		}
		if c.current == nil {
			select {
			case it, open := <-c.queue:
				if !open {
					if mayBlock {
						c.flush()
						c.finished.Store(true)
					}
					return mayBlock
				}
				c.current = it
			default:
				return c.flushed(mayBlock)
			}
		}
		waits, blocks := c.state(&c.current.request, c.current.key)
		if (waits || blocks || c.out != nil && len(c.out.B) >= flushBytes) && !c.flushed(mayBlock) {
			return false
		}
		if waits {
			return true
		}
		if (blocks || c.raw == nil) && !mayBlock {
			return false
		}
		it := c.current
		c.current = nil
		c.last = c.respond(it)
	}
	return true
}

// state reports whether a request's reply still waits for an event, which will then call c.wake,
// and whether running the reply now may block.
func (c *connection) state(r *kafkaapi.Request, key int16) (waits, blocks bool) {
	if r.Pending == nil {
		return false, r.Ready == nil || c.responseGrows(key) || !r.Ready()
	}
	waits = r.Pending.Waits(c.wakeFunc)
	if waits && c.ctx.Err() != nil {
		waits = !r.Pending.Cancel()
	}
	return waits, false
}

// flushed writes the encoded responses. It returns false if that would block, unless mayBlock is
// set.
func (c *connection) flushed(mayBlock bool) bool {
	if c.out == nil || mayBlock {
		c.flush()
		return true
	}
	return c.raw != nil && c.tryFlush()
}

// responders are the goroutines that send the responses of connections whose replies have become
// ready, such as all Produce requests of a group commit. They never block.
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

// respondersShare is the most connections that one goroutine that writes responses takes at once.
// If more are waiting, several such goroutines share them.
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

// add queues a connection for one of the goroutines that send responses.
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

// take waits for connections with responses to send, stores them in share, and returns their
// number. It returns 0 after close.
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
