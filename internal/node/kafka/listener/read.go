package listener

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/contain"
	"chronik/internal/base/wire"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
)

const (
	produceKey               = 0
	fetchKey                 = 1
	listOffsetsKey           = 2
	metadataKey              = 3
	apiVersionsKey           = 18
	alterCredentialsKey      = 51
	shareFetchKey            = 78
	streamsGroupHeartbeatKey = 88
	// minProduceVersion is the lowest supported version of Produce. Lower versions are advertised,
	// because old versions of librdkafka do not compress otherwise (KAFKA-18659), but the response
	// is UNSUPPORTED_VERSION.
	minProduceVersion = 3
)

// pausedFrame is the largest request, in bytes, that may wait in memory while its client is
// throttled.
const pausedFrame = 16 << 10

// readLoop reads and dispatches requests until the connection is closed or a request is invalid:
// the bytes after an invalid request may not be a request.
func (c *connection) readLoop() {
	for !c.draining.Load() {
		refusing := c.refusesMore()
		if !refusing {
			c.awaitQuota()
		}
		c.limitFrames()
		if err := c.readFrame(); err != nil {
			c.readEnded(err)
			return
		}
		c.read.Add(1)
		// A response sent during the read may have throttled the client. If so, wait before this
		// request runs, unless it is large and would hold much memory meanwhile.
		if len(c.frame.Bytes) <= pausedFrame && !refusing {
			c.awaitQuota()
		}
		c.endIfRevoked()
		if c.broken.Load() { // further requests are discarded; see end
			c.frame.Release()
			continue
		}
		if err := contain.Do(c.accept); err != nil {
			c.refuse(err)
			c.frame.Release()
			c.done.Add(1)
			return
		}
		if c.panicked || c.session != nil && c.session.Failed() {
			return
		}
	}
}

// readFrame reads the next request into c.frame.
func (c *connection) readFrame() error {
	if err := c.reader.Await(); err != nil {
		return err
	}
	s := c.server
	c.delays.arrive(s.opts.Clock.Now())
	err := c.reader.Next(&c.frame, c.ctx.Done())
	if !s.frames.Waiting() { // the time was spent on the upload, not on waiting for memory
		c.delays.since = s.opts.Clock.Now()
	}
	return err
}

// sizePrefix is the number of bytes that state a frame's size.
const sizePrefix = 4

// refuse counts and logs an invalid request.
func (c *connection) refuse(err error) {
	if errors.Is(err, auth.ErrExpired) {
		c.log(slog.LevelInfo, "connection closed", err)
		return
	}
	c.server.counters.refused.Add(1)
	var header *wire.Header
	if h, _ := wire.ParseHeader(c.frame.Bytes); len(c.frame.Bytes) >= wire.MinHeader {
		header = &h
	}
	c.logRefusal(header, "connection closed: request refused", err)
}

// refusal identifies refused requests, to log repeated refusals less often.
type refusal struct {
	client       string
	key, version int16
	error        string // the error text, with the client's address; set only if there was no request header
}

// maxLoggedID is the number of bytes of a client ID that are logged.
const maxLoggedID = 100

// logRefusal logs a refused request; repetitions are logged at debug level. h is nil if there is no
// request header.
func (c *connection) logRefusal(h *wire.Header, message string, err error) {
	kind := refusal{client: c.clientID, key: -1, error: fmt.Sprint(c.api.Remote, err)}
	if h != nil {
		kind = refusal{client: string(h.ClientID), key: h.Key, version: h.Version}
	}
	kind.client = kind.client[:min(len(kind.client), maxLoggedID)]
	c.noteRefused(kind, message, err)
	level := slog.LevelDebug
	suppressed, ok := c.server.refusals.Allow(kind, c.server.opts.Clock.Now())
	if ok {
		level = slog.LevelWarn
	}
	attributes := []any{"client", kind.client, "remote", c.api.Remote, "listener", c.api.Listener, "error", err}
	if h != nil {
		attributes = append(attributes, "api", wire.KeyName(h.Key), "key", h.Key, "version", h.Version)
	}
	if suppressed > 0 {
		attributes = append(attributes, "suppressed", suppressed)
	}
	c.server.opts.Logger.Log(c.ctx, level, message, attributes...)
}

// limitFrames sets the maximum size of the connection's requests, which is small before
// authentication.
func (c *connection) limitFrames() {
	if c.session == nil {
		return
	}
	limit := c.server.opts.Limits.RequestBytes
	if c.api.Principal == "" {
		limit = min(limit, c.server.opts.Limits.PreAuthRequestBytes)
	}
	c.reader.SetLimit(limit)
}

// accept checks, decodes and dispatches the request in c.frame, and takes ownership of that buffer
// unless the result is an error.
func (c *connection) accept() error {
	if c.session != nil && (c.session.ExpectsToken() || c.session.BeginsKerberos(c.frame.Bytes)) {
		return c.acceptToken()
	}
	h, err := wire.ParseHeader(c.frame.Bytes)
	if err != nil && len(c.frame.Bytes) < wire.MinHeader {
		return err
	}
	held := c.held(&h)
	if held && h.Key != apiVersionsKey {
		return errHeld
	}
	if held {
		c.logRefusal(&h, "a client waits", errHeld)
	}
	minVersion, maxVersion, known := c.server.opts.Handlers.Lookup(h.Key)
	if h.Key == produceKey {
		minVersion = max(minVersion, minProduceVersion)
	}
	supported := known && h.Version >= minVersion && h.Version <= maxVersion
	if c.session != nil && !isSASL(h.Key) {
		if err := c.session.Admit(h.Key, supported); err != nil {
			return err
		}
	}
	if !supported {
		return c.acceptUnsupported(&h, known, minVersion, maxVersion)
	}
	if err != nil {
		return err
	}
	cost, err := wire.Check(h.Key, h.Version, h.Body, &c.server.guard)
	if err != nil {
		return err
	}
	it, size := c.server.newInflight(h.Key), len(c.frame.Bytes)
	if err := c.decode(it, &h, cost); err != nil {
		return err
	}
	c.charge(it, size)
	c.countRefused(it, size)
	if contain.Run(func() { c.dispatch(it) }) != nil {
		c.failDispatch(it)
	}
	if held {
		it.reply = c.afterHold(it.request.ClientID, it.reply)
		it.request.Ready = nil
	}
	if it.request.Detached {
		it.request.Body = nil
		it.frame.Release()
		it.releaseDecoded()
	} else if it.request.Stored && !it.frame.Oversize() {
		it.frame.Release()
	}
	c.enqueue(it) // waits while the queue of replies is full
	c.delays.finish(c.server.opts.Clock.Now(), sizePrefix+int64(size), c.api.IsLibrdkafka())
	return nil
}

// dispatch runs the first half of a request, and sets its reply.
func (c *connection) dispatch(it *inflight) {
	if c.session != nil && isSASL(it.key) {
		it.reply = c.authenticate(&it.request)
		return
	}
	delayed := c.delays.before(it.request.Received)
	it.request.Delayed = delayed
	it.request.DelayedMax = c.delays.atMost(it.request.Received)
	it.reply = c.server.opts.Handlers.Dispatch(c.ctx, &it.request)
	c.chargeTime(it, it.request.Delayed-delayed)
}

// decode decodes a request that has passed wire.Check.
func (c *connection) decode(it *inflight, h *wire.Header, cost wire.Cost) error {
	it.began = c.server.opts.Clock.Now()
	it.request.Received = it.began
	it.key, it.version, it.correlationID = h.Key, h.Version, h.CorrelationID
	if err := c.enterLane(it, cost.Decoded); err != nil {
		return err
	}
	if cost.Decoded > 0 {
		if err := c.reserveDecoded(it, cost.Decoded); err != nil {
			it.releaseDecoded()
			return err
		}
	}
	body := it.request.Body
	body.SetVersion(h.Version)
	read, keepsFrame := body.ReadFrom, cost.HoldsFrame
	if h.Key == produceKey { // a decoded Produce request's strings point into c.frame, as its records do
		read, keepsFrame = it.produce.UnsafeReadFrom, true
	}
	if err := contain.Do(func() error { return read(h.Body) }); err != nil {
		it.releaseDecoded()
		return err
	}
	it.request.Key, it.request.Version = h.Key, h.Version
	it.request.ClientID, it.request.Conn = c.intern(h.ClientID), &c.api
	if keepsFrame {
		it.frame = c.frame
		c.frame = wire.Frame{}
	} else {
		c.frame.Release()
	}
	return nil
}

// reserveDecoded reserves memory for a decoded request, until releaseDecoded.
func (c *connection) reserveDecoded(it *inflight, n int64) error {
	from, waited, err := c.server.decoded.acquire(n, c.read.Load() == c.done.Load()+1, c.ctx.Done())
	if err == nil {
		it.decoded, it.decodedFrom = n, from
	}
	if waited { // the wait for memory does not count against the client's timeout
		it.request.Received = c.server.opts.Clock.Now()
	}
	return err
}

func (it *inflight) releaseDecoded() {
	it.use.release()
	if it.decodedFrom != nil {
		it.decodedFrom.Release(it.decoded)
		it.decodedFrom, it.decoded = nil, 0
	}
}

// intern returns a client ID as a string, and reuses the previous string if it is equal. A
// connection's client ID rarely changes, so this saves an allocation per request.
func (c *connection) intern(id []byte) string {
	if c.clientID != string(id) {
		c.clientID = string(id)
		c.shownID.Store(new(c.clientID))
	}
	return c.clientID
}

// readEnded handles an error of reader.Next.
func (c *connection) readEnded(err error) {
	switch {
	case c.draining.Load():
		return // queued requests still get their responses
	case errors.As(err, new(*wire.FrameSizeError)):
		c.refuse(err)
		return
	case errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed), errors.Is(err, wire.ErrCanceled), c.broken.Load():
	default:
		c.log(slog.LevelDebug, "read from client failed", err)
	}
	c.abort()
}

func (c *connection) log(level slog.Level, message string, err error) {
	c.server.opts.Logger.Log(c.ctx, level, message, "remote", c.api.Remote, "listener", c.api.Listener,
		"client", c.clientID, "error", err)
}

// newInflight returns an inflight with an empty request. An inflight for Produce is reused after
// recycle.
func (s *Server) newInflight(key int16) *inflight {
	if key != produceKey {
		return &inflight{request: kafkaapi.Request{Body: kmsg.RequestForKey(key)}}
	}
	it, _ := s.produces.Get().(*inflight)
	if it == nil {
		it = &inflight{}
	}
	it.request.Body = &it.produce
	return it
}

// recycle releases the resources of a request once its response is encoded.
func (s *Server) recycle(it *inflight) {
	it.frame.Release()
	it.releaseDecoded()
	if it.panicked || it.request.Body != kmsg.Request(&it.produce) {
		return
	}
	topics := it.produce.Topics
	if cap(topics) > maxRecycledTopics {
		return
	}
	clear(topics[:cap(topics)]) // the topics point into the buffer of the request's bytes
	it.request.Reset()
	*it = inflight{request: it.request, produce: kmsg.ProduceRequest{Topics: topics[:0]}}
	s.produces.Put(it)
}

const maxRecycledTopics = 64
