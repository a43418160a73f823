package listener

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/wire"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/quota"
)

// connection is a client connection. The read loop owns the fields from reader to session. The
// current owner of the write side (handoff.go) owns the fields from current to linger. Both share
// the atomics with each other and with the sweeper.
type connection struct {
	server   *Server
	listener *listener
	conn     net.Conn        // *tls.Conn on a TLS listener
	socket   net.Conn        // the connection underneath TLS; closing it does not block
	timed    *timedSocket    // the socket under a TLS connection; nil without TLS
	raw      syscall.RawConn // set only for a plain TCP socket
	api      kafkaapi.Conn
	opened   time.Time
	ctx      context.Context // ends when no more responses can be sent
	cancel   context.CancelFunc
	queue    chan *inflight
	wakeFunc func()        // the method value c.wake
	blocking chan struct{} // wakes the write loop to send responses that may block; see handOff

	reader       *wire.FrameReader
	frame        wire.Frame
	delays       delays
	clientID     string
	shownID      atomic.Pointer[string] // clientID, for other goroutines
	quotas       *quota.Client
	producePlace quota.Place
	refusedBytes int           // of the requests that the quota has refused in a row, without a pause
	panicked     bool          // a handler has panicked, so no more requests are read
	session      *auth.Session // nil on a listener without SASL

	current    *inflight    // taken from the queue; its reply has not run
	out        *wire.Buffer // encoded responses that are not written yet; nil if there are none
	reserved   int64        // bytes reserved for out
	unsent     []timing     // the timing of each response in out
	send       sender
	work       stopwatch
	fetchPlace quota.Place
	last       bool        // the connection ends after the responses in out
	smallFetch bool        // the last Fetch response held at most countedBytes in memory
	linger     clock.Timer // closes the socket some time after the last response; nil until then

	wakeups       atomic.Int32                      // 0 while no goroutine is in charge of responding; see handoff.go
	writes        atomic.Bool                       // the write loop was started
	finished      atomic.Bool                       // the last response was written
	authenticated atomic.Bool                       // set once, on a listener with SASL
	certificate   atomic.Pointer[clientCertificate] // set once; nil without a client certificate
	// draining is set once no more requests are read. Queued requests still get their responses.
	draining atomic.Bool
	broken   atomic.Bool // no more responses are written
	// pausedUntil is when requests are read again, in nanoseconds since opened; 0 for no pause.
	pausedUntil atomic.Int64
	pausedBy    atomic.Pointer[quota.Client] // the quotas that caused the pause
	heldFor     atomic.Int64                 // nanoseconds that do not count as time for the login; see hold.go
	read        atomic.Int64                 // number of requests read
	done        atomic.Int64                 // number of requests completed
	written     atomic.Int64                 // number of bytes written
	writing     atomic.Bool
	copied      atomic.Int64         // bytes reserved for responses
	outLane     atomic.Pointer[lane] // where the bytes of out are reserved; nil for Server.responses
	sweep       sweepState
}

// inflight is a request in progress.
type inflight struct {
	request       kafkaapi.Request
	reply         kafkaapi.Reply // nil if there is no response
	frame         wire.Frame
	decoded       int64 // bytes reserved in the budget decodedFrom
	decodedFrom   *wire.Budget
	use           laneUse
	key, version  int16 // API key and version of the response
	correlationID int32
	began         time.Time
	quotas        *quota.Client       // nil without quotas
	throttle      time.Duration       // time that the client must wait
	bare          bool                // the response is a SASL token without a Kafka header
	panicked      bool                // the handler or the reply has panicked, so the memory is not reused
	produce       kmsg.ProduceRequest // request.Body points here for Produce, so that the memory is reused
}

// timing is the API key and start time of a request, for its latency.
type timing struct {
	key   int16
	began time.Time
}

func (s *Server) newConnection(l *listener, conn net.Conn) *connection {
	c := &connection{
		server: s, listener: l, conn: conn, socket: conn, opened: s.opts.Clock.Now(),
		queue: make(chan *inflight, s.opts.Limits.QueuedReplies), blocking: make(chan struct{}, 1),
		api: kafkaapi.Conn{
			Listener:   l.Name,
			TLS:        l.TLS != nil,
			Local:      localAddress(conn.LocalAddr()),
			Remote:     remoteAddress(conn.RemoteAddr()),
			RemotePort: remotePort(conn.RemoteAddr()),
			Principal:  auth.Anonymous,
		},
	}
	c.api.Login = c
	if l.Auth != nil {
		c.session, c.api.Principal = l.Auth.NewSession(), ""
	}
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetNoDelay(true)
		c.api.HungUp = func() bool { return hungUp(tcp) }
		c.delays.unread = func() int64 { return unread(tcp) }
		if l.TLS != nil {
			c.encrypt()
		} else if raw, err := tcp.SyscallConn(); err == nil {
			c.raw = raw
		}
	} else if l.TLS != nil {
		c.encrypt()
	}
	c.wakeFunc = c.wake
	c.work.clock = s.opts.Clock
	c.send.init(c)
	c.reader = wire.NewFrameReader(c.conn, s.frames, s.opts.Limits.RequestBytes)
	return c
}

func (c *connection) encrypt() {
	c.timed = &timedSocket{Conn: c.socket, clock: c.server.opts.Clock}
	c.conn = tls.Server(c.timed, c.listener.config)
}

// serve runs the TLS handshake and the read loop. The write loop ends the connection.
func (c *connection) serve() {
	defer c.server.goroutines.Done()
	if !c.handshake() {
		c.abort()
		c.server.forget(c)
		return
	}
	c.readLoop()
	c.reader.Close()
	c.producePlace.Leave()
	c.startWriting()
	close(c.queue)
	c.wake()
	<-c.ctx.Done()
	c.wake() // a reply may still be waiting; end the wait
}

func (c *connection) handshake() bool {
	t, ok := c.conn.(*tls.Conn)
	if !ok {
		return true
	}
	files := c.listener.files.source.Current()
	timer := c.server.opts.Clock.AfterFunc(c.server.opts.Limits.Handshake, func() { _ = c.socket.Close() })
	err := t.HandshakeContext(c.ctx)
	timer.Stop()
	if err != nil {
		c.server.counters.tlsFailures.Add(1)
		if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.ECONNRESET) {
			c.log(slog.LevelDebug, "connection closed by the client before the TLS handshake", err) // health checks do this
		} else {
			c.logRefusal(nil, "connection closed: TLS handshake failed", err)
		}
		if unverified, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
			c.auditCertificate(unverified.UnverifiedCertificates, err)
		}
		return false
	}
	state := t.ConnectionState()
	c.api.Local.Host = cmp.Or(state.ServerName, c.api.Local.Host)
	if len(state.PeerCertificates) > 0 {
		c.certificate.Store(&clientCertificate{state.PeerCertificates, files})
	}
	if c.session != nil || len(state.PeerCertificates) == 0 {
		return true
	}
	if c.api.Principal, err = auth.FromCertificate(state.PeerCertificates[0], c.listener.PrincipalRules); err != nil {
		c.server.counters.tlsFailures.Add(1)
		c.logRefusal(nil, "connection closed: client certificate refused", err)
		c.auditCertificate(nil, err)
		return false
	}
	return true
}

// abort closes the connection without further responses, and cancels the context of replies.
func (c *connection) abort() {
	c.broken.Store(true)
	c.cancel()
	_ = c.socket.Close()
}

// drain stops the read loop at the next frame. Queued requests still get their responses.
func (c *connection) drain() {
	c.draining.Store(true)
	_ = c.socket.SetReadDeadline(time.Unix(1, 0))
}

// closeGracefully closes the connection after the client had time to receive the responses. Closing
// a socket with unread requests sends a reset, after which the client could lose the responses.
func (c *connection) closeGracefully() {
	half, ok := c.conn.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		c.abort()
		return
	}
	timer := c.server.opts.Clock.AfterFunc(lingerTime, c.abort)
	_ = c.socket.SetReadDeadline(time.Time{})
	var sink [4096]byte
	for range lingerBytes / len(sink) {
		if _, err := c.socket.Read(sink[:]); err != nil {
			break
		}
	}
	timer.Stop()
	c.abort()
}

const (
	lingerTime  = 100 * time.Millisecond
	lingerBytes = 1 << 20
)

func localAddress(a net.Addr) kafkaapi.Address {
	if p, err := netip.ParseAddrPort(a.String()); err == nil {
		return kafkaapi.Address{Host: p.Addr().Unmap().String(), Port: int32(p.Port())}
	}
	return kafkaapi.Address{Host: a.String()}
}

func remoteAddress(a net.Addr) netip.Addr {
	p, _ := netip.ParseAddrPort(a.String())
	return p.Addr().Unmap()
}

func remotePort(a net.Addr) uint16 {
	if tcp, ok := a.(*net.TCPAddr); ok {
		return uint16(tcp.Port)
	}
	return 0
}
