package kafkaapi

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/intake"
)

// Request is a decoded request. Byte slices in Body, and the strings of a Produce request, point
// into the buffer that the request was read into; they are valid until the reply has run.
type Request struct {
	Key      int16
	Version  int16
	ClientID string
	Conn     *Conn
	Body     kmsg.Request
	Received time.Time // when a timeout in Body starts; zero means now
	// Delayed may be set by the server. It estimates for how long the node had kept a Produce
	// request waiting before Received. The handler adds its own waits.
	Delayed time.Duration
	// DelayedMax is a pessimistic estimate of the same time, before the waits of the handler.
	DelayedMax time.Duration

	// Ready may be set by a handler. It reports, without blocking, whether the reply would return
	// at once. The server then delays responses that are already encoded, to send several in one
	// write. Without Ready, the server sends the encoded responses before running the reply.
	Ready func() bool

	// Pending may be set by a handler instead of Ready, if its reply waits for a sequence of
	// events. The server then runs the reply only when it would not block, so that the connection
	// needs no waiting goroutine.
	Pending Pending

	// Detached may be set by a handler that has copied everything that it needs from Body. The
	// server then releases the request's memory as soon as the handler returns: a JoinGroup waits
	// for the requests of all other members, which need memory, too.
	Detached bool
	// Stored may be set by a handler that keeps Body, but no longer uses any part of it that points
	// into the buffer that the request was read into. The next request of the connection can then
	// use the same buffer.
	Stored bool

	// Mutate may be set by the server. It charges the client for created or deleted partitions, and
	// returns an error if the client's quota is exceeded (KIP-599). A negative number refunds
	// partitions that a Metadata or StreamsGroupHeartbeat request was charged for.
	Mutate func(partitions int) error

	// Fetchable may be set by the server. It returns how many of maxBytes a Fetch may return; 0 if
	// the client has exceeded its quota, so that the response must be empty.
	Fetchable func(maxBytes int) int

	// Reserve may be set by the server, for an API with a [Lane]. It waits for the memory that a
	// large answer needs, and returns false if the connection ends first. Only the reply may call
	// it.
	Reserve func(bytes int64) bool

	// TellsPending may be set by the server. A Fetch then returns REQUEST_TIMED_OUT while records
	// are being downloaded from the bucket, so that an empty response always means there are no
	// records.
	TellsPending bool

	// OverQuota may be set by the server. A Produce then appends nothing, and returns this error.
	OverQuota error

	// Worked may be set by the server. The reply of a Fetch adds its working time, which excludes
	// waits. That of ListOffsets adds the time in which it searches records for an export.
	Worked *time.Duration

	access  access
	sender  budget.Client // a copy, because the connection may authenticate again
	created []string      // topics that a Metadata or StreamsGroupHeartbeat request has created
	changed string        // for the audit log: describes a change that Body does not show
	// produce is a *produce, which the next Produce request reuses. The interface hides the
	// handlers from importers; see Facade.
	produce interface{ clear() }
}

// Reset prepares the Request for reuse. The response of the previous request must no longer be in
// use.
func (r *Request) Reset() {
	p := r.produce
	if p != nil {
		p.clear()
	}
	*r = Request{produce: p}
}

// Pending is a reply that may have to wait. Its methods are called by one goroutine at a time.
type Pending interface {
	// Waits reports whether the reply would wait. If so, wake is called later, when the answer may
	// have changed; wake must not block.
	Waits(wake func()) bool
	// Cancel is called after Waits has returned true. It returns false if wake is about to be
	// called. Otherwise wake is not called, and the reply returns at once if its context has ended.
	Cancel() bool
}

func (r *Request) mutate(partitions int) error {
	if r.Mutate == nil {
		return nil
	}
	return r.Mutate(partitions)
}

// Conn describes the client's connection to the handlers.
type Conn struct {
	ID              uint64
	Listener        string     // name from the configuration, such as "127.0.0.1:9092"
	Local           Address    // the address that the client dialled, if it can be determined
	Remote          netip.Addr // the client's address
	RemotePort      uint16
	TLS             bool
	SoftwareName    string // from ApiVersions (KIP-511); see Identify
	SoftwareVersion string
	Principal       string // "User:ANONYMOUS" without authentication
	Login           Login  // nil for calls within the node, as for HTTP
	Own             bool   // the node itself is the client, and has all permissions
	host            string // Remote in the form that ACLs use

	// HungUp reports whether the client is known to have closed the connection; may be nil.
	HungUp func() bool

	// Roles are those that the client's token claims; nil if the login takes no roles from a token.
	// Reauthentication replaces them, so replies must not read the field.
	Roles []string
	// Delegated says that the last login used a delegation token. It changes together with Roles.
	Delegated bool

	software software
	// deferredProduces counts the Produce requests that have postponed appends to their reply,
	// where they may wait. Later Produce requests of the connection queue behind them.
	deferredProduces atomic.Int32
	producer         connProducer
	place            intake.Place
	// additions counts the requests that have yet to add to a transaction; see adding.
	additions atomic.Int32
	// heldBefore is shortly after the last response that has waited for the bucket, in Unix
	// nanoseconds. Requests that arrive earlier have waited for that response.
	heldBefore atomic.Int64
	// drain is the connection's state for pacing backlog reads; see giveWay. Only replies use it.
	drain drain
	// staleness is described in returning.go.
	staleness staleness
	// sparing is described at Handlers.sendsAway.
	sparing sparing
	// groups is described in audit_groups.go.
	groups groupWork
	// alive is the context that Conn.lifetime returns. Only replies and End use it.
	alive context.Context
	end   context.CancelFunc
}

// lifetime returns a context that ends when End is called. The context of a reply ends earlier,
// when share acknowledgements may still be queued.
func (c *Conn) lifetime() context.Context {
	if c.alive == nil {
		c.alive, c.end = context.WithCancel(context.Background())
	}
	return c.alive
}

// End closes the connection's share sessions. The server calls it after the last reply.
func (c *Conn) End() {
	if c.end != nil {
		c.end()
	}
}

// Address is a host and a port.
type Address struct {
	Host string
	Port int32
}

// Reply is the second half of a request. It runs in the goroutine that sends the connection's
// responses (the write side), in request order, may block, and returns the response. ctx ends with
// the connection or the node.
type Reply func(ctx context.Context) Response

// Response is a message that kmsg encodes, or an encoded body with file sections. Exactly one of
// Message and Payload is set, or neither if Kafka sends no response (Produce with acks=0).
type Response struct {
	Message kmsg.Response
	Payload *wire.Payload
	Close   bool // close the connection after the response, if there is one
	// ErrorCodes has the errors of a response without a Message, as [AppendErrorCodes] would find
	// them.
	ErrorCodes []int16
}

// handler is the first half of a request. It runs in the goroutine that reads the connection (the
// read side), in request order, and must not wait for other nodes, commits or data. Only Produce
// waits there, to slow its client down. The Reply is the second half.
type handler func(h *Handlers, ctx context.Context, r *Request) Reply

// ready returns a reply that does not block.
func ready(m kmsg.Response) Reply {
	return func(context.Context) Response { return Response{Message: m} }
}

// responder fills the response to a request. resp has the request's version and Kafka's defaults.
type responder[Req kmsg.Request, Resp kmsg.Response] func(h *Handlers, ctx context.Context, r *Request, req Req, resp Resp)

func (f responder[Req, Resp]) run(h *Handlers, ctx context.Context, r *Request) kmsg.Response {
	resp := r.Body.ResponseKind()
	f(h, ctx, r, r.Body.(Req), resp.(Resp))
	return resp
}

// inReply returns a handler that runs all of f in the request's reply instead of in the goroutine
// that reads requests, so f may block.
func inReply[Req kmsg.Request, Resp kmsg.Response](f responder[Req, Resp]) handler {
	return func(h *Handlers, _ context.Context, r *Request) Reply {
		return func(ctx context.Context) Response { return Response{Message: f.run(h, ctx, r)} }
	}
}

// onRead returns a handler that runs f in the goroutine that reads the connection's requests, so f
// must not block.
func onRead[Req kmsg.Request, Resp kmsg.Response](f responder[Req, Resp]) handler {
	return func(h *Handlers, ctx context.Context, r *Request) Reply { return ready(f.run(h, ctx, r)) }
}
