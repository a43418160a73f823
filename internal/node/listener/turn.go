package listener

import "chronik/internal/node/kafkaapi"

// A connection's responses are sent by one goroutine at a time, which has the turn: the read loop
// after a request, a responder after a reply has stopped waiting, or the write loop, which alone
// may block. Work that arrives meanwhile is left to the goroutine that has the turn. So most
// Produce requests need no goroutine but the read loop and a responder, which responds to all
// requests of a group commit.

// wake makes sure that a goroutine looks at the connection's replies. It does not block.
func (c *connection) wake() {
	switch {
	case c.turns.Add(1) > 1:
	case c.raw == nil: // any write may block
		c.passTurn()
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
			c.wake() // nothing else cancels the reply for which the queue waits
			c.queue <- it
		}
	}
	if c.turns.Add(1) == 1 {
		c.takeTurn(false)
	}
}

// takeTurn responds until all replies wait. If the next step may block and mayBlock is false, it
// passes the turn to the write loop.
func (c *connection) takeTurn(mayBlock bool) {
	for {
		turns := c.turns.Load()
		if !c.advance(mayBlock) {
			c.passTurn()
			return
		}
		if c.turns.CompareAndSwap(turns, 0) {
			return
		}
	}
}

// passTurn passes the turn to the write loop.
func (c *connection) passTurn() {
	c.startWriting()
	c.blocking <- struct{}{} // does not block: only the goroutine that has the turn sends
}

// startWriting starts the write loop, which many producer connections need only when they end.
func (c *connection) startWriting() {
	if c.writes.CompareAndSwap(false, true) {
		c.server.goroutines.Add(1)
		go c.writeLoop()
	}
}

// writeLoop takes the turns that may block. It ends after the last response.
func (c *connection) writeLoop() {
	defer c.server.goroutines.Done()
	for range c.blocking {
		if c.takeTurn(true); c.finished.Load() {
			break
		}
	}
	c.api.End()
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

// state reports whether a reply waits, in which case wake will be called, and whether running the
// reply may block.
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
