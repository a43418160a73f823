package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/memory"
	"chronik/internal/base/wire"
)

// Errors of a call, other than the handler's errors.
var (
	// ErrNotSent means that no handler ran or will run. The peer is not connected, a queue is full,
	// or there is no handler for the method.
	ErrNotSent = errors.New("call not sent")
	// ErrOutcomeUnknown means that the connection or the context ended after the call was sent.
	ErrOutcomeUnknown = errors.New("call outcome unknown")
)

// RemoteError is an error of a peer's handler without a Kafka error code.
type RemoteError struct {
	Broker kafka.BrokerID
	Method Method
	Text   string
}

func (e *RemoteError) Error() string {
	return fmt.Sprintf("%[2]s failed at broker %[1]d: %[3]s", e.Broker, e.Method, e.Text)
}

// Handler handles a call in a goroutine of its own. It owns body. ctx ends with the caller's
// deadline, the connection or the node. The caller receives a *kafka.Error with its code and text.
type Handler func(ctx context.Context, from Identity, body []byte) ([]byte, error)

// Node manages the connections to the other nodes.
type Node struct {
	opts   Options
	ctx    context.Context // set by start; ends after the peers have learned of the shutdown
	cancel context.CancelFunc
	base   time.Time
	dialer *Dialer
	self   atomic.Pointer[Identity]
	voters atomic.Pointer[[]Voter] // nil before SetVoters
	routes atomic.Int64            // counts the changes of SetPeer
	moved  atomic.Pointer[func(Identity)]

	shunned lists.Shared // by incarnation; see Shun

	handlers  [256]atomic.Pointer[Handler]
	receivers [256]atomic.Pointer[func(Identity, []byte)]
	data      atomic.Pointer[func(*Conn)]
	running   atomic.Int64 // number of running handlers
	large     *wire.Budget // memory budget for control frames larger than readBufferSize
	refusals  clock.LogLimit[refusal]

	sweptAt, caughtUpAt atomic.Int64 // times on the scale of sinceBase; see Resuming

	goroutines sync.WaitGroup
	mu         struct {
		sync.Mutex
		started, closing bool
		peers            map[kafka.BrokerID]*outgoing
		removed          map[kafka.BrokerID]*outgoing // removed peers; a new outgoing for the broker waits for the old one's goroutine
		received         map[kafka.BrokerID]*atomic.Int64
		conns            map[uint64]*baseConn
		controls         map[uint64]*control // the subset of conns that are control connections
		handshakes       []handshake
		accepted         int // number of accepted connections, including those in their handshake
		lastConn         uint64
		leaving          map[kafka.BrokerID][16]byte // incarnations that announced their shutdown
		callers          map[kafka.BrokerID]caller   // see ExpectedBy
		watchers         []func(Event)
	}
}

// New returns a node that neither dials nor accepts before [Node.Run].
func New(opts Options) (*Node, error) {
	opts.Limits = opts.Limits.withDefaults(opts.Memory)
	opts.Clock = cmp.Or[clock.Clock](opts.Clock, clock.System{})
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	if opts.Dial == nil {
		opts.Dial = new(net.Dialer).DialContext
	}
	self := opts.Self
	if self.Broker < 0 || len(self.ClusterID) > stringMax || len(self.Address) > stringMax {
		return nil, fmt.Errorf("invalid identity: broker %d of cluster %q at %q: the ID must not be negative, and the names may have at most %d bytes",
			self.Broker, self.ClusterID, self.Address, stringMax)
	}
	n := &Node{opts: opts, base: opts.Clock.Now(), large: wire.NewBudget(opts.Limits.LargeFrames)}
	n.dialer = NewDialer(&n.opts)
	n.self.Store(&self)
	n.mu.peers = map[kafka.BrokerID]*outgoing{}
	n.mu.removed = map[kafka.BrokerID]*outgoing{}
	n.mu.received = map[kafka.BrokerID]*atomic.Int64{}
	n.mu.leaving = map[kafka.BrokerID][16]byte{}
	n.mu.callers = map[kafka.BrokerID]caller{}
	n.mu.conns = map[uint64]*baseConn{}
	n.mu.controls = map[uint64]*control{}
	n.serveProbes()
	return n, nil
}

// Run accepts connections and dials peers until ctx ends. It then announces the shutdown to the
// peers, closes all connections and the listener, and waits for the handlers.
func (n *Node) Run(ctx context.Context) {
	n.start(ctx)
	<-ctx.Done()
	if err := n.stop(); err != nil {
		n.opts.Logger.Warn("cluster port not closed", "error", err)
	}
}

func (n *Node) start(ctx context.Context) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.started || n.mu.closing {
		return
	}
	n.mu.started = true
	n.ctx, n.cancel = context.WithCancel(context.WithoutCancel(ctx))
	n.goroutines.Go(n.sweep)
	if n.opts.Listener != nil {
		n.goroutines.Go(n.accept)
	}
	if n.opts.TLS != nil {
		n.goroutines.Go(n.refreshCertificates)
	}
	for _, id := range slices.Sorted(maps.Keys(n.mu.peers)) {
		n.mu.peers[id].startLocked()
	}
}

func (n *Node) stop() error {
	n.mu.Lock()
	n.mu.closing = true
	controls := oldestFirst(n.mu.controls)
	n.mu.Unlock()
	n.sendBye(controls)
	n.mu.Lock()
	conns := oldestFirst(n.mu.conns)
	handshakes := slices.Clone(n.mu.handshakes)
	n.mu.Unlock()
	if n.cancel != nil {
		n.cancel()
	}
	var err error
	if n.opts.Listener != nil {
		if err = n.opts.Listener.Close(); errors.Is(err, net.ErrClosed) {
			err = nil
		}
	}
	for _, bc := range conns {
		bc.close(net.ErrClosed)
	}
	for _, h := range handshakes {
		_ = h.socket.Close()
	}
	n.dialer.close()
	n.goroutines.Wait()
	return err
}

// byeLimit bounds how long stop waits until peers have received the announcement of the shutdown.
const byeLimit = 100 * time.Millisecond

func (n *Node) sendBye(controls []*control) {
	timer := n.opts.Clock.NewTimer(byeLimit)
	defer timer.Stop()
	for _, c := range controls {
		c.sendBye()
	}
	for _, c := range controls {
		select {
		case <-c.served:
		case <-timer.C():
			return
		}
	}
}

// Self returns the node's identity.
func (n *Node) Self() Identity { return *n.self.Load() }

// SetClusterID sets the node's cluster and notifies the peers. Peers of another cluster are
// disconnected.
func (n *Node) SetClusterID(id string) {
	n.mu.Lock()
	self := n.Self()
	self.ClusterID = id
	n.self.Store(&self)
	controls := oldestFirst(n.mu.controls)
	n.mu.Unlock()
	for _, c := range controls {
		if peer := c.identity(); !sameCluster(id, peer.ClusterID) {
			c.refuse(otherCluster(self, peer))
			continue
		}
		c.sendCluster(id)
	}
}

// SetLevel sets the cluster's level. Peers whose release does not support the level are
// disconnected, because they would misread data written from now on.
func (n *Node) SetLevel(bc compat.Level) {
	n.mu.Lock()
	self := n.Self()
	self.Level = bc
	n.self.Store(&self)
	controls, conns := oldestFirst(n.mu.controls), oldestFirst(n.mu.conns)
	n.mu.Unlock()
	for _, c := range controls {
		if text := levels(self, c.identity()); text != "" {
			c.refuse(text)
		}
	}
	for _, data := range conns {
		if text := levels(self, data.identity()); text != "" && data.kind.data() {
			data.close(&RefusedError{By: self, Text: text})
		}
	}
}

// Handle sets the handler of a method. Before that, calls fail with ErrNotSent.
func (n *Node) Handle(m Method, h Handler) { n.handlers[m].Store(&h) }

// OnNotify sets the receiver of a method's notifications; until then, the notifications are
// dropped. f is called in order on the connection's reading goroutine, so it must not block. body
// is valid during the call only.
func (n *Node) OnNotify(m Method, f func(from Identity, body []byte)) { n.receivers[m].Store(&f) }

// OnData sets the function that serves the data connections of peers, each in a goroutine of its
// own. The connection is closed when the function returns. Until OnData is called, data connections
// are refused.
func (n *Node) OnData(f func(c *Conn)) { n.data.Store(&f) }

// Watch adds a receiver of events. Events of one peer arrive in order; events of different peers
// may be concurrent. f must not block. Status has the state before the first event.
func (n *Node) Watch(f func(Event)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.watchers = append(slices.Clone(n.mu.watchers), f)
}

func (n *Node) emit(e Event) {
	n.mu.Lock()
	watchers := n.mu.watchers
	n.mu.Unlock()
	for _, w := range watchers {
		w(e)
	}
}

// LastHeard returns the time of the last data from a peer on any connection; zero if there was
// none.
func (n *Node) LastHeard(id kafka.BrokerID) time.Time {
	n.mu.Lock()
	received := n.mu.received[id]
	n.mu.Unlock()
	if received == nil || received.Load() == 0 {
		return time.Time{}
	}
	return n.base.Add(time.Duration(received.Load()))
}

// sinceBase returns the node's monotonic time, which is never zero.
func (n *Node) sinceBase() time.Duration { return max(1, n.opts.Clock.Now().Sub(n.base)) }

// maxTracked bounds the brokers that LastHeard tracks: an unknown client can claim any ID.
const maxTracked = 4096

func (n *Node) receivedLocked(id kafka.BrokerID) *atomic.Int64 {
	received := n.mu.received[id]
	if received == nil {
		received = new(atomic.Int64)
		if len(n.mu.received) < maxTracked || n.mu.peers[id] != nil {
			n.mu.received[id] = received
		}
	}
	return received
}

// Options of a [Node].
type Options struct {
	Self Identity
	// Listener accepts the connections of peers; the node closes it. It may be nil.
	Listener net.Listener
	// Dial opens connections to peers; net.Dialer.DialContext if nil.
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	Lookup Lookup // resolves the names of peers; if nil, Dial gets the names
	TLS    *TLS   // nil for connections without TLS
	Clock  clock.Clock
	Logger *slog.Logger
	Limits Limits
	Memory memory.Limit // lowers the default of Limits.LargeFrames
	// Clients handles Kafka clients on the cluster port. If it is nil, they are disconnected.
	Clients *Clients
	// LeftBehind is called with an ErrLeftBehind, after which the node must stop. It may be nil.
	LeftBehind func(error)
	// Twin is called with an ErrTwin after each such refusal, with the time since the first in an
	// unbroken run of them. It may be nil.
	Twin func(err error, refusedFor time.Duration)
	// HasController reports whether this node is in contact with a controller. It may be nil.
	HasController func() bool
}

// Limits bounds the resources that peers, and others that reach the cluster port, can use. Zero
// means the default, which ends each field's comment.
type Limits struct {
	Connections  int   // accepted connections; default 512
	Handshakes   int   // accepted connections that are still in their handshake; default 64
	Calls        int   // running calls from one peer, and pending calls to one peer; default 1,024 each
	ControlFrame int   // bytes of a call, response or notification; default 64 MiB
	ControlQueue int   // unsent bytes of a control connection; default 64 MiB
	LargeFrames  int64 // bytes of all control frames above 64 KiB that are being received; default 256 MiB
	DataFrame    int   // bytes of a frame of a data connection; default 128 MiB

	Handshake  time.Duration // time to complete the handshake; default 5 s
	Dial       time.Duration // time to connect, without the name lookup; default 1 s
	Ping       time.Duration // interval between pings; default 250 ms
	Silence    time.Duration // time without data from a peer before it is disconnected; default 3 s
	Lost       time.Duration // time for which frames may be missing, or probes fail; default 2 s
	WriteStall time.Duration // time that a write may stall before the peer is disconnected; default 5 s
	RedialMin  time.Duration // delay before the second redial (the first is immediate); default 10 ms
	RedialMax  time.Duration // largest delay between redials; default 500 ms
}

func (l Limits) withDefaults(limit memory.Limit) Limits {
	l.Connections = cmp.Or(l.Connections, 512)
	l.Handshakes = cmp.Or(l.Handshakes, 64)
	l.Calls = cmp.Or(l.Calls, 1024)
	l.ControlFrame = cmp.Or(l.ControlFrame, 64<<20)
	l.ControlQueue = cmp.Or(l.ControlQueue, 64<<20)
	l.DataFrame = cmp.Or(l.DataFrame, 128<<20)
	l.LargeFrames = cmp.Or(l.LargeFrames, max(limit.Scale(256<<20), int64(l.ControlFrame)))
	l.Handshake = cmp.Or(l.Handshake, 5*time.Second)
	l.Dial = cmp.Or(l.Dial, time.Second)
	l.Ping = cmp.Or(l.Ping, 250*time.Millisecond)
	l.Silence = cmp.Or(l.Silence, 3*time.Second)
	l.Lost = cmp.Or(l.Lost, 2*time.Second)
	l.WriteStall = cmp.Or(l.WriteStall, 5*time.Second)
	l.RedialMin = cmp.Or(l.RedialMin, 10*time.Millisecond)
	l.RedialMax = cmp.Or(l.RedialMax, 500*time.Millisecond)
	return l
}

// sweep is one goroutine for all connections. It sends pings and closes connections that are silent
// or stalled. This avoids a timer for every read and write.
func (n *Node) sweep() {
	limits := n.opts.Limits
	interval := max(min(limits.Ping, limits.Silence)/4, time.Millisecond)
	ticker := n.opts.Clock.NewTicker(interval)
	defer ticker.Stop()
	last, patientUntil := n.sinceBase(), time.Duration(0)
	var ping []byte
	for {
		select {
		case <-ticker.C():
		case <-n.ctx.Done():
			return
		}
		now := n.sinceBase()
		if now-last > limits.Silence/2 {
			patientUntil = now + limits.Silence // this process was suspended, so data from peers may be waiting unread
			n.caughtUpAt.Store(int64(now + interval))
		}
		last = now
		n.sweptAt.Store(int64(now))
		n.mu.Lock()
		conns, controls := oldestFirst(n.mu.conns), maps.Clone(n.mu.controls)
		n.mu.Unlock()
		for _, bc := range conns {
			if c := controls[bc.seq]; c != nil && c.dialled && now-bc.sweep.pingedAt >= limits.Ping {
				bc.sweep.pingedAt = now
				ping = appendPing(ping[:0], conns, bc.peer.Load())
				c.send(framePing, false, ping)
			}
			if bc.kind != Lifeline {
				n.sweepOne(bc, now, now >= patientUntil)
			}
		}
	}
}

// Resuming reports whether this process has just resumed after being suspended. Status is
// unreliable then: old data in a socket looks as if it had just arrived, although the peer may have
// closed the connection long ago.
func (n *Node) Resuming() bool {
	now := n.sinceBase()
	return now-time.Duration(n.sweptAt.Load()) > n.opts.Limits.Silence/2 || now < time.Duration(n.caughtUpAt.Load())
}

// sweepOne checks one connection. It closes none unless judge is set.
func (n *Node) sweepOne(bc *baseConn, now time.Duration, judge bool) {
	limits := n.opts.Limits
	// A data connection may be idle, so data on any connection with the broker counts.
	received := &bc.receivedAt
	if bc.kind.data() {
		received = bc.peerReceivedAt
	}
	if judge && now-time.Duration(received.Load()) > limits.Silence {
		bc.fail(errSilent)
		return
	}
	writes := bc.writes.Load()
	if writes%2 == 0 || writes != bc.sweep.writes || bc.sweep.writesAt == 0 || !judge {
		bc.sweep.writes, bc.sweep.writesAt = writes, now
		return
	}
	if now-bc.sweep.writesAt > limits.WriteStall {
		bc.close(errStalled)
	}
}
