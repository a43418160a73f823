package listener

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/wire"
)

// Encoded responses above countedBytes count against ResponsesInFlightBytes until they are written;
// file sections do not. While that limit is exceeded, replies that may produce large responses
// wait, and the sweeper disconnects clients that do not read theirs. Answers that are known to be
// large wait before they are built, and have budgets of their own; see lanes.go.

// responsesPoll is the interval at which waiting replies check the limit.
const responsesPoll = 100 * time.Millisecond

// limitBuffers applies SocketBufferBytes. If the kernel refuses, the connection works anyway.
func (s *Server) limitBuffers(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok && s.opts.Limits.SocketBufferBytes > 0 {
		_ = tcp.SetReadBuffer(s.opts.Limits.SocketBufferBytes)
		_ = tcp.SetWriteBuffer(s.opts.Limits.SocketBufferBytes)
	}
}

// awaitResponses waits while encoded responses exceed the limit, if the response to the request may
// be large.
func (c *connection) awaitResponses(it *inflight) {
	for c.server.responsesOver() && c.responseGrows(it.key) {
		c.flush() // send first: the connection's own responses count against the limit, too
		if !clock.Sleep(c.ctx, c.server.opts.Clock, responsesPoll) {
			return
		}
	}
}

// encodersMax limits how many potentially large responses are encoded at once. A response counts
// against the memory limit only after it is encoded.
const encodersMax = 4

// encodeSlot waits for a slot to encode a response that may be large, and returns the function that
// releases it.
func (c *connection) encodeSlot(it *inflight) (done func()) {
	for {
		c.awaitResponses(it)
		if c.server.encoding.Acquire(c.ctx) != nil {
			return func() {}
		}
		if !c.server.responsesOver() || c.ctx.Err() != nil {
			return c.server.encoding.Release
		}
		c.server.encoding.Release()
	}
}

// reserveOut counts the encoded responses in c.out against the memory limit for responses, if they
// exceed countedBytes.
func (c *connection) reserveOut() {
	n := int64(len(c.out.B))
	if n <= countedBytes {
		return
	}
	budget, held := c.outMemory()
	budget.Force(n - c.reserved)
	held.Add(n - c.reserved)
	c.reserved = n
}

func (c *connection) releaseOut() {
	if c.reserved > 0 {
		budget, held := c.outMemory()
		held.Add(-c.reserved)
		budget.Release(c.reserved)
		c.reserved = 0
	}
	if c.outLane.Load() != nil {
		c.outLane.Store(nil)
	}
}

// outMemory returns the budget for c.out, and the counter by which the sweeper finds slow readers.
func (c *connection) outMemory() (*wire.Budget, *atomic.Int64) {
	if l := c.outLane.Load(); l != nil {
		return l.answers, &l.unsent
	}
	return c.server.responses, &c.copied
}

func (s *Server) responsesOver() bool {
	return s.responses.Used() > s.opts.Limits.ResponsesInFlightBytes
}

// responseGrows reports whether an API's response may be large, because its size depends on the
// cluster or the request. For Fetch, whose records are not copied, it judges by the connection's
// previous response.
func (c *connection) responseGrows(key int16) bool {
	switch kmsg.Key(key) {
	case kmsg.Produce, kmsg.ApiVersions, kmsg.OffsetCommit, kmsg.FindCoordinator, kmsg.JoinGroup, kmsg.Heartbeat,
		kmsg.LeaveGroup, kmsg.SyncGroup, kmsg.InitProducerID, kmsg.ConsumerGroupHeartbeat, kmsg.ShareGroupHeartbeat,
		kmsg.ShareAcknowledge, kmsg.StreamsGroupHeartbeat:
		return false
	case kmsg.Fetch, kmsg.ShareFetch:
		return !c.smallFetch
	}
	return true
}

// fetches reports whether the API returns records.
func fetches(key int16) bool { return key == fetchKey || key == shareFetchKey }

// reservePayload counts the bytes of a payload that are in memory, and returns the function that
// releases them.
func (c *connection) reservePayload(key int16, p *wire.Payload) (release func()) {
	held := int64(0)
	for i := range p.Parts {
		held += int64(len(p.Parts[i].Bytes))
	}
	if fetches(key) {
		c.smallFetch = held <= countedBytes
	}
	if held <= countedBytes {
		return func() {}
	}
	c.server.responses.Force(held)
	c.copied.Add(held)
	return func() {
		c.copied.Add(-held)
		c.server.responses.Release(held)
	}
}

// decodedMemory is the budget for decoded requests, which stay in memory until their responses are
// encoded. A quarter of it is reserved for small requests on otherwise idle connections. Without
// that, a few large requests could use up the budget, and heartbeats would wait behind them until
// their sessions expired.
type decodedMemory struct {
	large *wire.Budget // the three quarters that requests of any size may use
	small *wire.Budget
}

// smallDecoded is the size in bytes, after decoding, up to which a request may use the memory that
// is reserved for small requests.
const smallDecoded = 16 << 10

func newDecodedMemory(limit int64) decodedMemory {
	return decodedMemory{large: wire.NewBudget(largeDecoded(limit)), small: wire.NewBudget(limit - largeDecoded(limit))}
}

// largeDecoded returns the part of limit that is open to all requests, in bytes.
func largeDecoded(limit int64) int64 { return limit - limit/4 }

func (d *decodedMemory) used() int64 { return d.large.Used() + d.small.Used() }

// acquire reserves n bytes and returns the budget to release them to. alone reports whether the
// connection has no other request in progress. waited is true if the large budget was used up.
func (d *decodedMemory) acquire(n int64, alone bool, done <-chan struct{}) (from *wire.Budget, waited bool, err error) {
	if from = d.large; from.TryAcquire(n) {
		return from, false, nil
	}
	if alone && n <= smallDecoded {
		from = d.small
	}
	return from, true, from.Acquire(n, done)
}
