package peer

import (
	"fmt"
	"net"
)

// Frame is one message of a data connection. Body is valid until the next ReadFrame.
type Frame struct {
	Type byte
	Body []byte
}

// Conn is a data connection that carries frames in both directions. One goroutine may read while
// another one writes. Close may be called from any goroutine.
type Conn struct {
	link
	reader *frameReader

	out    []byte // ended frames, then the current one
	begun  int    // start of the current frame; -1 if there is none
	failed error  // why a frame could not be ended

	section   Section // if it is not empty, Flush sends it after out[:sectionAt]
	sectionAt int
}

func newConn(n *Node, conn net.Conn, kind Kind, peer Identity) *Conn {
	c := &Conn{begun: -1}
	c.node, c.conn, c.kind = n, conn, kind
	c.peer.Store(&peer)
	c.reader = newFrameReader(conn, n.opts.Limits.DataFrame, c.received)
	return c
}

// Peer returns the identity of the peer.
func (c *Conn) Peer() Identity { return c.identity() }

// Kind returns Hot or CatchUp.
func (c *Conn) Kind() Kind { return c.kind }

// ReadFrame returns the next frame. Any error ends the connection; io.EOF means that the peer
// closed it between two frames.
func (c *Conn) ReadFrame() (Frame, error) {
	typ, body, err := c.reader.next()
	if err != nil {
		c.close(err)
		return Frame{}, c.reason()
	}
	return Frame{Type: typ, Body: body}, nil
}

// Ready reports whether ReadFrame would return without blocking. Only the reading goroutine may
// call it.
func (c *Conn) Ready() bool { return c.reader.ready() }

// BeginFrame starts a frame. The caller appends the body to the returned slice, which may contain
// earlier frames, and passes the result to EndFrame. Flush sends the frame.
//
//	b := c.BeginFrame(typeAppend)
//	b = binary.LittleEndian.AppendUint64(b, offset)
//	c.EndFrame(b)
func (c *Conn) BeginFrame(typ byte) []byte {
	if c.begun >= 0 {
		panic("peer: BeginFrame while another frame is begun")
	}
	c.begun = len(c.out)
	return beginFrame(c.out, typ)
}

// EndFrame ends the frame that BeginFrame started; b is the slice with the body appended. If the
// body exceeds Limits.DataFrame, the next Flush fails.
func (c *Conn) EndFrame(b []byte) {
	if start := c.begun; c.end(b, 0) {
		endFrame(b, start)
	}
}

// end adds the current frame to c.out, and reports whether it is within the size limit. more is the
// number of body bytes that follow b.
func (c *Conn) end(b []byte, more int64) bool {
	if c.begun < 0 || len(b) < c.begun+headerSize {
		panic("peer: EndFrame without BeginFrame")
	}
	size, limit := int64(len(b)-c.begun-headerSize)+more, int64(c.node.opts.Limits.DataFrame)
	if size > limit {
		c.failed = fmt.Errorf("frame of %d bytes for broker %d exceeds the limit of %d", size, c.Peer().Broker, limit)
		b = b[:c.begun]
	}
	c.out, c.begun = b, -1
	return size <= limit
}

// CancelFrame drops the frame that BeginFrame started and keeps the memory of b.
func (c *Conn) CancelFrame(b []byte) {
	if c.begun < 0 || len(b) < c.begun {
		panic("peer: CancelFrame without BeginFrame")
	}
	c.out, c.begun = b[:c.begun], -1
}

// Buffered returns the number of bytes that Flush will write.
func (c *Conn) Buffered() int { return len(c.out) + int(c.section.Length) }

// Flush writes all ended frames in one write unless there is a section. Any error ends the
// connection, as does a peer that reads nothing for Limits.WriteStall.
func (c *Conn) Flush() error {
	if c.begun >= 0 {
		panic("peer: Flush while a frame is begun")
	}
	rest := c.out
	if c.failed == nil && c.section.Length > 0 {
		c.failed, rest = c.writeSection(c.out[:c.sectionAt], c.section), c.out[c.sectionAt:]
	}
	if c.section = (Section{}); c.failed != nil {
		c.close(c.failed)
		return c.reason()
	}
	err := c.write(rest)
	if c.out = c.out[:0]; cap(c.out) > keptBufferSize {
		c.out = nil
	}
	return err
}

// Close closes the connection. Concurrent reads and writes return an error.
func (c *Conn) Close() error {
	c.close(net.ErrClosed)
	c.node.forget(&c.link)
	return nil
}
