package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/keystore"
	"chronik/internal/base/lists"
	"chronik/internal/base/wire"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/quota"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/node/observe/refused"
)

// Server is the node's Kafka listeners and their connections.
type Server struct {
	opts      Options
	ctx       context.Context // the context of Run; used only by the goroutines that Run starts
	listeners []*listener
	tls       []*tlsFiles // the certificate files of each TLS listener

	guard      wire.GuardLimits
	frames     *wire.Frames
	decoded    decodedMemory
	responses  *wire.Budget
	lanes      [kafkaapi.Lanes]*lane // nil for kafkaapi.NoLane
	encoding   chans.Semaphore       // slots for encoding responses that may be large
	produces   sync.Pool             // reusable *inflight values for Produce requests
	responders responders
	counters   counters
	fullness   fullness
	quotas     *quota.Tracker
	draining   chan struct{} // closed when no more requests are read
	refusals   clock.LogLimit[refusal]
	failures   clock.LogLimit[failure]

	goroutines sync.WaitGroup
	mu         struct {
		sync.Mutex
		connections map[uint64]*connection // by ID
		byIP        map[netip.Addr]int     // number of connections
		lastID      uint64
		closing     bool
	}
}

// New opens the listening sockets, so that a port in use is reported here. Connections are accepted
// by Run.
func New(opts Options) (*Server, error) {
	opts.Limits.WriteStall = cmp.Or(opts.Limits.WriteStall, opts.Limits.Idle)
	if err := checkSchemas(opts.Handlers); err != nil {
		return nil, err
	}
	s := &Server{
		opts:      opts,
		frames:    wire.NewFrames(opts.Limits.RequestsInFlightBytes),
		decoded:   newDecodedMemory(opts.Limits.DecodedInFlightBytes),
		responses: wire.NewBudget(opts.Limits.ResponsesInFlightBytes),
		encoding:  make(chans.Semaphore, encodersMax),
		guard:     wire.DefaultGuardLimits(),
		quotas:    quota.New(),
		draining:  make(chan struct{}),
	}
	s.lanes[kafkaapi.ClientLane], s.lanes[kafkaapi.ToolLane] = newLane(opts.Limits), newLane(opts.Limits)
	s.guard.MaxDecoded = min(s.guard.MaxDecoded, largeDecoded(opts.Limits.DecodedInFlightBytes)) // a larger request would wait forever
	if opts.Limits.Oversize {
		s.frames.AdmitOversize(int64(opts.Limits.RequestBytes))
	}
	if most := s.frames.MaxFrame(); int64(opts.Limits.RequestBytes) > most {
		return nil, fmt.Errorf("socket.request.max.bytes=%d is too large for requests.in.flight.max.bytes=%d, which reserves a part for small requests: "+
			"raise the latter, or lower the former to %d", opts.Limits.RequestBytes, opts.Limits.RequestsInFlightBytes, most)
	}
	s.responders.init()
	s.mu.connections, s.mu.byIP = map[uint64]*connection{}, map[netip.Addr]int{}
	if err := s.listen(); err != nil {
		s.closeListeners()
		return nil, err
	}
	return s, nil
}

// checkSchemas returns an error if an advertised version has no schema for wire.Check.
func checkSchemas(h Handlers) error {
	for key := range int16(1 << 10) {
		_, maxVersion, ok := h.Lookup(key)
		if !ok {
			continue
		}
		if _, walked, known := wire.Versions(key); !known || walked < maxVersion {
			return fmt.Errorf("API key %d is advertised up to version %d, but internal/base/wire has no schema for it", key, maxVersion)
		}
	}
	return nil
}

// Addrs returns the addresses that the listeners are bound to, in the order of Options.Listeners.
func (s *Server) Addrs() []net.Addr {
	return lists.Map(s.listeners, (*listener).Addr)
}

// Run accepts and serves connections until ctx ends, and then closes them at once. Call Shutdown
// first to let requests finish.
func (s *Server) Run(ctx context.Context) {
	s.ctx = ctx
	s.responders.start()
	s.goroutines.Go(s.sweep)
	for _, l := range s.listeners {
		s.goroutines.Go(func() { s.accept(l) })
	}
	<-ctx.Done()
	for _, c := range s.stopAccepting() {
		c.abort()
	}
	s.goroutines.Wait()
	s.responders.close()
}

// Shutdown closes the listening sockets, stops reading requests, and waits until the requests in
// progress have their responses. After half of the time until ctx ends, or after two seconds, it
// cancels the contexts of replies that still wait, and writes their responses. It returns an error
// if connections remain when ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	for _, c := range s.stopAccepting() {
		c.drain()
	}
	wait := repliesWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, deadline.Sub(s.opts.Clock.Now())/2)
	}
	impatient := s.opts.Clock.NewTimer(wait)
	defer impatient.Stop()
	poll := s.opts.Clock.NewTicker(5 * time.Millisecond)
	defer poll.Stop()
	for len(s.open()) > 0 {
		select {
		case <-poll.C():
		case <-impatient.C():
			for _, c := range s.open() {
				c.cancel()
			}
		case <-ctx.Done():
			return fmt.Errorf("connections closed before all responses were sent: %w", ctx.Err())
		}
	}
	return nil
}

// repliesWait is the time in which replies may finish during a shutdown before their contexts are
// canceled.
const repliesWait = 2 * time.Second

// stopAccepting closes the listening sockets and returns the open connections.
func (s *Server) stopAccepting() []*connection {
	s.mu.Lock()
	if !s.mu.closing {
		close(s.draining)
	}
	s.mu.closing = true
	s.mu.Unlock()
	s.closeListeners()
	return s.open()
}

func (s *Server) closeListeners() {
	for _, l := range s.listeners {
		if err := l.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			s.opts.Logger.Warn("listening socket not closed", "listener", l.Name, "error", err)
		}
	}
}

func (s *Server) open() []*connection {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.mu.connections))
}

// Handlers process requests.
type Handlers interface {
	// Lookup returns the advertised versions of an API key.
	Lookup(key int16) (minVersion, maxVersion int16, ok bool)
	// Dispatch runs the first half of a request and returns the second half. Dispatch is called in
	// the order of the connection's requests, and must not wait for other nodes, commits or data,
	// except to slow the client down. The server calls every Reply exactly once, so that the Reply
	// can release resources; if the connection is closed, the context has ended.
	Dispatch(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply
}

// Options configure a Server.
type Options struct {
	Listeners []ListenerOptions
	Handlers  Handlers
	Clock     clock.Clock
	Logger    *slog.Logger
	// Listen opens a listening socket; nil means net.Listen.
	Listen func(network, address string) (net.Listener, error)
	Limits Limits
	// ConnectionLimits returns the current limits, which may change at run time.
	ConnectionLimits func() ConnectionLimits
	// Quotas returns the current client quotas; may be nil.
	Quotas func() *metadata.Quotas
	// Stuck reports whether the disk hangs and other nodes have taken over; may be nil.
	Stuck func() bool
	// BadNetwork reports whether this node's network loses some packets and other nodes have taken
	// over; may be nil. All connections are reset when that begins.
	BadNetwork func() bool
	// Holds reports whether a client must wait for a restore; may be nil. See hold.go.
	Holds func(clientID string) bool
	// Audit gets failed authentications; nil for none.
	Audit *auditlog.Log
	// Refusals gets the clients that the server refuses or throttles; may be nil.
	Refusals *refused.Log
	// NoteErrors is called for each message with an error that a handler returns; may be nil.
	NoteErrors func(*kafkaapi.Request, kmsg.Response)
}

// ListenerOptions configure one listener.
type ListenerOptions struct {
	Name           string                // as configured, such as "tls://0.0.0.0:9093"
	KafkaName      string                // such as "SSL" or "EXTERNAL"
	Address        string                // host:port
	TLS            *TLSOptions           // nil without TLS
	PrincipalRules config.PrincipalRules // map client certificates to principals
	Auth           *auth.Authenticator   // authenticates SASL clients; nil without SASL
}

// TLSOptions configure TLS. Changed files are reloaded.
type TLSOptions struct {
	CertFile     string             // the certificate chain
	KeyFile      string             // the private key
	ClientCAFile string             // the authorities that sign client certificates
	Passwords    keystore.Passwords // of those files that are stores, not PEM
	ClientAuth   config.ClientAuth
	MinVersion   uint16 // the oldest TLS version, as in crypto/tls; 0 for 1.2
	MaxVersion   uint16 // the newest TLS version; 0 for no limit
}

// Limits bound the resources that clients can use, except the number of connections. The
// configuration has their defaults.
type Limits struct {
	RequestBytes          int32 // size of one request
	PreAuthRequestBytes   int32 // size of one request before authentication, on listeners with SASL
	RequestsInFlightBytes int64 // bytes of all requests in progress, as received
	// If Oversize is set, requests larger than RequestsInFlightBytes are accepted, one at a time.
	Oversize bool
	// SocketBufferBytes limits each of the kernel's buffers of a connection; 0 lets them grow.
	SocketBufferBytes    int
	DecodedInFlightBytes int64 // memory allocated to decode the requests in progress
	// ResponsesInFlightBytes limits encoded responses above 4 KiB. Beyond the limit, slow readers
	// are disconnected. Each lane has as much again.
	ResponsesInFlightBytes int64
	QueuedReplies          int // per connection
	// Idle is how long a connection may have no request in progress; negative for no limit.
	Idle time.Duration
	// WriteStall is the time within which a client must read some of its response; 0 means Idle.
	WriteStall time.Duration
	Handshake  time.Duration // time for the TLS handshake, and for a client to authenticate
}
