package listener

import (
	"fmt"
	"log/slog"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/contain"
	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
)

const (
	smallBuffer  = 512      // initial size of the response buffer, in bytes
	flushBytes   = 64 << 10 // encoded responses of this size are written without waiting for more
	countedBytes = 4 << 10  // encoded responses up to this size do not count against the limit
)

// respond runs a request's reply function, and sends its result: an encoded message, or a payload
// with file sections. It reports whether the connection must be closed after the response.
func (c *connection) respond(it *inflight) (last bool) {
	var response kafkaapi.Response
	c.work.on = it.timed()
	c.awaitResponses(it)
	if it.reply != nil && contain.Run(func() { response = it.reply(c.ctx) }) != nil {
		response = it.internalError()
	}
	if it.use.abandoned {
		response = kafkaapi.Response{Close: true}
	}
	if it.key != alterCredentialsKey { // a user who removes their own credential still gets the response
		c.endIfRevoked()
	}
	c.throttle(it, &response)
	if c.server.counters.countErrors(it.key, &response) && response.Message != nil && c.server.opts.NoteErrors != nil {
		c.server.opts.NoteErrors(&it.request, response.Message)
	}
	began, key := it.began, it.key
	switch {
	case c.broken.Load():
	case response.Message != nil:
		if contain.Run(func() { c.encode(it, response.Message) }) != nil {
			c.abort() // the output ends with a part of the response
		}
	case response.Payload != nil:
		c.sendPayload(it, response.Payload)
	default:
		c.server.counters.count(key, began, c.server.opts.Clock.Now())
	}
	if response.Payload != nil && response.Payload.Release != nil {
		response.Payload.Release()
	}
	c.server.recycle(it)
	c.done.Add(1)
	return response.Close
}

func (c *connection) encode(it *inflight, m kmsg.Response) {
	if it.use.answer > 0 {
		c.outLane.Store(it.use.lane)
	} else if c.responseGrows(it.key) {
		defer c.encodeSlot(it)()
	}
	defer c.work.end(c.work.begin())
	start := c.begin(it)
	m.SetVersion(it.version)
	if p, ok := m.(*kmsg.ProduceResponse); ok {
		c.out.B = wire.AppendProduceResponse(c.out.B, p)
	} else {
		c.out.B = wire.Append(c.out.B, m)
	}
	wire.EndResponse(c.out.B, start, 0)
	c.unsent = append(c.unsent, timing{it.key, it.began})
	c.reserveOut()
}

// begin appends a response header and returns its start in c.out.
func (c *connection) begin(it *inflight) (start int) {
	if c.out == nil {
		c.out = c.server.frames.Get(smallBuffer)
	}
	start = len(c.out.B)
	if it.bare {
		c.out.B = append(c.out.B, 0, 0, 0, 0)
		return start
	}
	c.out.B = wire.BeginResponse(c.out.B, it.key, it.version, it.correlationID)
	return start
}

// sendPayload writes a payload. Bytes before a file section go into the same packet if possible.
func (c *connection) sendPayload(it *inflight, p *wire.Payload) {
	defer c.reservePayload(it.key, p)()
	start := c.begin(it)
	wire.EndResponse(c.out.B, start, p.Size())
	c.unsent = append(c.unsent, timing{it.key, it.began})
	for i := 0; i < len(p.Parts); i++ {
		part := &p.Parts[i]
		switch {
		case part.Lender != nil && c.raw != nil:
			c.flushMore()
			sent, err := c.send.lent(p.Parts[i:])
			c.check(err)
			i += sent - 1
		case part.File != nil && part.Len <= smallPart:
			c.copySection(part)
		case part.File != nil:
			c.flushMore()
			c.check(c.send.section(part))
		case len(part.Bytes) <= smallPart:
			if c.out == nil {
				c.out = c.server.frames.Get(smallBuffer)
			}
			c.out.B = append(c.out.B, part.Bytes...)
		default:
			c.flushMore()
			c.check(c.send.bytes(part.Bytes, i+1 < len(p.Parts)))
		}
		if c.broken.Load() {
			break
		}
	}
	c.flush()
	c.sent()
}

// smallPart is the size in bytes up to which a part of a response is copied into the output buffer,
// because that is cheaper than a system call of its own.
const smallPart = 16 << 10

// copySection reads a small file section into the output buffer. With sendfile, a response with
// 1,000 partitions would take 2,000 system calls and 1,000 packets, each of which wakes the client.
func (c *connection) copySection(part *wire.Part) {
	n := int(part.Len)
	if c.out != nil && len(c.out.B)+n > flushBytes-smallBuffer { // leave room for the next fields
		c.flushMore()
	}
	defer c.work.end(c.work.begin())
	if c.out == nil || cap(c.out.B) < flushBytes {
		larger := c.server.frames.Get(flushBytes)
		if c.out != nil {
			larger.B = append(larger.B, c.out.B...)
			c.server.frames.Free(c.out)
		}
		c.out = larger
	}
	at := len(c.out.B)
	c.out.B = c.out.B[:at+n]
	if read, err := part.ReadAt(c.out.B[at:], part.Off); read < n {
		c.check(fmt.Errorf("read %s at %d: %w", part.File.Name(), part.Off, err))
	}
}

// flush writes the encoded responses.
func (c *connection) flush() {
	c.flushBuffer(false)
	c.sent()
}

// tryFlush is like flush, but does not block. If the socket does not accept all bytes at once,
// tryFlush returns false and the rest stays in the buffer.
func (c *connection) tryFlush() bool {
	if c.out == nil || c.broken.Load() {
		c.flush()
		return true
	}
	n, err := c.send.try(c.out.B)
	c.check(err)
	if err == nil && n < len(c.out.B) {
		c.out.B = c.out.B[:copy(c.out.B, c.out.B[n:])]
		return false
	}
	c.out.B = c.out.B[:0]
	c.flush()
	return true
}

// flushMore writes the encoded responses, and lets the kernel wait for more data before it sends an
// incomplete packet.
func (c *connection) flushMore() { c.flushBuffer(true) }

func (c *connection) flushBuffer(more bool) {
	if c.out == nil {
		return
	}
	c.reserveOut()
	if !c.broken.Load() {
		c.check(c.send.bytes(c.out.B, more))
	}
	c.releaseOut()
	c.server.frames.Free(c.out)
	c.out = nil
}

// sent counts the requests whose responses have been written.
func (c *connection) sent() {
	if len(c.unsent) == 0 {
		return
	}
	now := c.server.opts.Clock.Now()
	for _, a := range c.unsent {
		c.server.counters.count(a.key, a.began, now)
	}
	c.unsent = c.unsent[:0]
}

// check closes the connection after a failed write, because the response is incomplete.
func (c *connection) check(err error) {
	if err == nil || c.broken.Load() {
		return
	}
	c.log(slog.LevelDebug, "write to client failed", err)
	c.abort()
}

// end closes the connection after the responses written so far. Queued replies run, but their
// responses are dropped.
func (c *connection) end() {
	if c.broken.Load() {
		return
	}
	c.cancel()
	c.broken.Store(true)
	if half, ok := c.conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		// The read loop discards what the client still sends; see closeGracefully.
		c.linger = c.server.opts.Clock.AfterFunc(lingerTime, func() { _ = c.socket.Close() })
		return
	}
	_ = c.socket.Close()
}
