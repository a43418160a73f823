package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
)

var (
	errReplaced = errors.New("another process of the broker answered")
	errSilent   = errors.New("the other node has sent nothing within the time limit")
	errStalled  = errors.New("peer does not read")
	// errNoHandshake means that the address has accepted a connection, but nothing responded.
	errNoHandshake = errors.New("no handshake")
)

// outgoing is a peer that this node keeps a control connection to. Its goroutine dials, serves the
// connection until it ends, and dials again.
type outgoing struct {
	node    *Node
	id      kafka.BrokerID
	address string
	ctx     context.Context
	cancel  context.CancelFunc
	ended   chan struct{}

	suspected   chan struct{} // wakes probeSuspect
	reconnected chan struct{} // wakes keepLifeline

	// before is the same broker's outgoing for its previous address. Dialling starts only after the
	// goroutine of before has ended.
	before  *outgoing
	running bool // the goroutine has been started; guarded by Node.mu

	twinSince time.Time   // the first in a run of refusals as a twin; only for the goroutine
	apart     atomic.Bool // see hello.apart

	mu struct {
		sync.Mutex
		control  *control // nil while not connected
		identity Identity // the connected process, or else the last one that was connected
		known    bool     // identity is set
		here     bool     // the peer has been connected at this address
		refused  bool
		vacant   bool      // see isVacant
		ended    time.Time // when the last connection ended; see Status.Ended
		err      error
		logged   bool // the outage was logged
		reach    reach
		exited   [16]byte // the incarnation whose machine has closed the lifeline
	}
}

// startLocked starts the goroutine, once.
func (o *outgoing) startLocked() {
	if o.running || !o.node.mu.started || o.node.mu.closing {
		return
	}
	o.running = true
	o.ctx, o.cancel = context.WithCancel(o.node.ctx)
	o.node.goroutines.Go(o.run)
	o.node.goroutines.Go(o.keepLifeline)
	o.node.goroutines.Go(o.probeSuspect)
}

func (o *outgoing) run() {
	defer close(o.ended)
	o.inherit()
	limits := &o.node.opts.Limits
	for redials := 0; o.ctx.Err() == nil; redials++ {
		c, err := o.connect()
		if err == nil {
			began := o.node.sinceBase()
			o.up(c)
			// stop misses a connection that comes up at the same moment. The outgoing for the next
			// address would then wait for this one for ever.
			unwatch := context.AfterFunc(o.ctx, func() { c.close(net.ErrClosed) })
			err = c.serve()
			unwatch()
			o.down(err)
			if o.node.sinceBase()-began >= limits.RedialMax {
				redials = 0
			}
		} else {
			o.failed(err)
			o.findMoved()
		}
		if redials > 0 {
			clock.Sleep(o.ctx, o.node.opts.Clock, pace.Backoff(limits.RedialMin, limits.RedialMax, redials-1))
		}
	}
}

// inherit waits for the goroutine of the broker's earlier address and takes over its state.
func (o *outgoing) inherit() {
	if o.before == nil {
		return
	}
	if o.before.running {
		<-o.before.ended
	}
	o.before.mu.Lock()
	identity, known := o.before.mu.identity, o.before.mu.known
	o.before.mu.Unlock()
	o.before = nil
	o.mu.Lock()
	o.mu.identity, o.mu.known = identity, known
	o.mu.Unlock()
}

// connect dials the peer and shakes hands.
func (o *outgoing) connect() (*control, error) {
	c, err := o.node.dialControl(o.ctx, o.address, o.id)
	if err != nil && o.ctx.Err() != nil {
		err = o.ctx.Err()
	}
	return c, err
}

// dial connects to an address and shakes hands. The node tracks the socket until the caller has
// registered the connection and calls release.
func (n *Node) dial(ctx context.Context, address string, expected kafka.BrokerID, kind Kind) (net.Conn, Identity, string, error) {
	conn, peer, sentCluster, err := n.dialOnce(ctx, address, expected, kind, n.opts.TLS != nil)
	if errors.Is(err, errNoTLS) && n.tolerates(expected, "the node at "+address+" does not support TLS") {
		return n.dialOnce(ctx, address, expected, kind, false)
	}
	return conn, peer, sentCluster, err
}

func (n *Node) dialOnce(ctx context.Context, address string, expected kafka.BrokerID, kind Kind, secure bool) (net.Conn, Identity, string, error) {
	socket, err := n.dialer.Dial(ctx, address)
	if err != nil {
		return nil, Identity{}, "", err
	}
	if !n.hold(socket, false) {
		_ = socket.Close()
		return nil, Identity{}, "", net.ErrClosed
	}
	inTime := n.within(n.opts.Limits.Handshake, socket)
	stop := context.AfterFunc(ctx, func() { _ = socket.Close() })
	self := n.Self()
	conn, peer, err := n.introduce(socket, self, kind, expected, secure)
	if cancelled, late := !stop(), !inTime(); cancelled { // report the cancellation: the closed socket's error would not explain it
		err = fmt.Errorf("%w: %w", errNoHandshake, ctx.Err())
	} else if late {
		err = fmt.Errorf("%w within %v", errNoHandshake, n.opts.Limits.Handshake)
	}
	if err != nil {
		n.release(socket)
		_ = socket.Close()
		return nil, peer, "", err
	}
	return conn, peer, self.ClusterID, nil
}

// introduce performs the dialling side of the TLS handshake, if secure is set, and then of the node
// handshake.
func (n *Node) introduce(socket net.Conn, self Identity, kind Kind, expected kafka.BrokerID, secure bool) (net.Conn, Identity, error) {
	if !secure {
		peer, err := introduce(socket, n.helloTo(self, kind, expected))
		return socket, peer, err
	}
	conn, err := n.secureDialled(socket, expected)
	if err != nil {
		return nil, Identity{}, err
	}
	peer, err := introduce(conn, n.helloTo(self, kind, expected))
	if err == nil && expected == anyBroker {
		err = n.checkDialled(conn, peer.Broker)
	}
	return conn, peer, err
}

func (n *Node) dialControl(ctx context.Context, address string, expected kafka.BrokerID) (*control, error) {
	conn, peer, sentCluster, err := n.dial(ctx, address, expected, Control)
	if err != nil {
		return nil, err
	}
	defer n.release(conn)
	c := newControl(ctx, n, conn, true, peer, sentCluster)
	c.forCall = expected == anyBroker
	if err := n.register(&c.baseConn, c); err != nil {
		c.cancel()
		_ = conn.Close()
		return nil, err
	}
	return c, nil
}

// up records that the peer is connected, and emits the events.
func (o *outgoing) up(c *control) {
	now := c.identity()
	o.twinSince = time.Time{}
	o.apart.Store(false)
	o.mu.Lock()
	last, known := o.mu.identity, o.mu.known
	replaced := known && !last.SameProcess(now)
	o.mu.identity, o.mu.known, o.mu.here = now, true, true
	o.mu.refused, o.mu.err, o.mu.control, o.mu.logged = false, nil, c, false
	o.mu.vacant = false
	if replaced || o.mu.reach.suspect == nil {
		o.mu.reach = reach{}
	}
	o.mu.Unlock()
	chans.Signal(o.reconnected)
	chans.Signal(o.suspected)
	o.node.opts.Logger.Info("connected to a peer", "peer", o.id, "address", o.address)
	o.node.closeReplaced(now)
	if replaced {
		o.node.emit(Event{Kind: Down, Broker: o.id, Identity: last, Replaced: &now})
	}
	o.node.emit(Event{Kind: Up, Broker: o.id, Identity: now})
}

func (o *outgoing) down(reason error) {
	ended := o.node.opts.Clock.Now()
	if errors.Is(reason, errSilent) {
		ended = o.node.LastHeard(o.id)
	}
	o.mu.Lock()
	o.mu.identity = o.mu.control.identity() // the peer may have joined a cluster meanwhile
	last := o.mu.identity
	o.mu.control, o.mu.err, o.mu.ended = nil, reason, ended
	o.mu.reach.doubt(o.node.opts.Clock.Now())
	o.mu.Unlock()
	if o.ctx.Err() == nil {
		o.node.opts.Logger.Info("disconnected from a peer", "peer", o.id, "address", o.address, "reason", reason)
	}
	o.node.emit(Event{Kind: Down, Broker: o.id, Identity: last})
}

// failed records why the peer cannot be connected. If the peer was connected at this address, has
// closed its lifeline and now refuses connections, its process is dead.
func (o *outgoing) failed(err error) {
	o.mu.Lock()
	dead := o.mu.here && !o.mu.refused && o.exitedLocked() && errors.Is(err, syscall.ECONNREFUSED)
	if dead {
		o.mu.refused = true
	}
	// Log one line for each outage, and one for each refusal with a reason.
	explained := errors.As(err, new(*RefusedError)) || errors.As(err, new(*UntrustedError))
	news := !o.mu.logged || explained && o.mu.err.Error() != err.Error()
	o.mu.logged = true
	o.mu.err = err
	o.mu.vacant = !errors.Is(err, errNoHandshake)
	o.mu.reach.doubt(o.node.opts.Clock.Now())
	last, known := o.mu.identity, o.mu.known
	o.mu.Unlock()
	if o.ctx.Err() != nil || o.node.closing() {
		return
	}
	o.node.noteRecovery(err)
	o.noteTwin(err)
	if news {
		level := slog.LevelWarn
		if !explained && !errors.Is(err, errNoTLS) && (!known || o.node.hasLeft(last)) {
			level = slog.LevelInfo
		}
		o.node.opts.Logger.Log(o.ctx, level, "cannot connect to a peer; retrying", "peer", o.id, "address", o.address, "reason", err)
	}
	if dead {
		o.node.emit(Event{Kind: Down, Broker: o.id, Identity: last, Refused: true})
	}
}

// connected returns the control connection, or nil.
func (o *outgoing) connected() *control {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.control
}
