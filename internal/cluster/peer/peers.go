package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"chronik/internal/base/kafka"
)

// SetPeer sets the address of a broker and keeps a control connection to it. It does nothing if the
// address is unchanged or id is this node's own.
func (n *Node) SetPeer(id kafka.BrokerID, address string) {
	if !n.replacePeer(id, address) {
		return
	}
	for _, c := range n.admitted() {
		if c.identity().Broker == id {
			n.reconsider(c)
		}
	}
}

func (n *Node) replacePeer(id kafka.BrokerID, address string) (changed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	before := n.mu.peers[id]
	if n.mu.closing || id == n.opts.Self.Broker || before != nil && before.address == address {
		return false
	}
	if before == nil {
		before = n.mu.removed[id]
		delete(n.mu.removed, id)
	}
	o := &outgoing{node: n, id: id, address: address, before: before, ended: make(chan struct{}),
		suspected: make(chan struct{}, 1), reconnected: make(chan struct{}, 1)}
	if before != nil {
		before.stop()
	}
	n.mu.peers[id] = o
	n.routes.Add(1)
	n.receivedLocked(id)
	o.startLocked()
	return true
}

// RemovePeer removes a broker and closes the connection to it.
func (n *Node) RemovePeer(id kafka.BrokerID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if o := n.mu.peers[id]; o != nil {
		delete(n.mu.peers, id)
		n.mu.removed[id] = o
		o.stop()
	}
}

// stop ends the goroutine without waiting for it.
func (o *outgoing) stop() {
	if o.running {
		o.cancel()
	}
	if c := o.connected(); c != nil {
		c.close(net.ErrClosed)
	}
}

func (n *Node) peer(id kafka.BrokerID) *outgoing {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.peers[id]
}

// Status returns the state of a peer; false if SetPeer has not set it.
func (n *Node) Status(id kafka.BrokerID) (Status, bool) {
	o := n.peer(id)
	if o == nil {
		return Status{}, false
	}
	s := Status{Address: o.address, LastHeard: n.LastHeard(id)}
	o.mu.Lock()
	s.Connected, s.Identity, s.Refused, s.Err = o.mu.control != nil, o.mu.identity, o.mu.refused, o.mu.err
	s.Ended = o.mu.ended
	if o.mu.control != nil {
		s.Identity = o.mu.control.identity()
	}
	o.mu.Unlock()
	s.Left = n.hasLeft(s.Identity)
	return s, true
}

// Mutual reports whether this node and a peer each have a control connection to the other.
func (n *Node) Mutual(id kafka.BrokerID) bool {
	if o := n.peer(id); o == nil || o.connected() == nil {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.mu.controls {
		if c.admitted && c.identity().Broker == id {
			return true
		}
	}
	return false
}

// Notify sends a one-way message without blocking. It returns false if the message was dropped
// because the peer is not connected or its queue is full; true does not guarantee delivery. body is
// copied.
func (n *Node) Notify(to kafka.BrokerID, m Method, body []byte) bool {
	o := n.peer(to)
	if o == nil {
		return false
	}
	c := o.connected()
	return c != nil && c.send(frameNotify, true, []byte{byte(m)}, body)
}

// Call calls a method of a peer. The error is the handler's (a *kafka.Error or a *RemoteError),
// ErrNotSent, or ErrOutcomeUnknown, which wraps the context's error if that was the reason. If the
// peer is not connected, Call fails at once with ErrNotSent. body is copied.
func (n *Node) Call(ctx context.Context, to kafka.BrokerID, m Method, body []byte) ([]byte, error) {
	o := n.peer(to)
	if o == nil {
		return nil, fmt.Errorf("%w: broker %d is not a peer", ErrNotSent, to)
	}
	c := o.connected()
	if c == nil {
		return nil, fmt.Errorf("%w: broker %d at %s is not connected", ErrNotSent, to, o.address)
	}
	return c.call(ctx, m, body)
}

// CallAddress calls the node at an address over a new connection and returns its identity, even if
// the handler returned an error.
func (n *Node) CallAddress(ctx context.Context, address string, m Method, body []byte) (Identity, []byte, error) {
	c, err := n.dialControl(ctx, address, anyBroker)
	if err != nil {
		return Identity{}, nil, notSent(address, err)
	}
	n.mu.Lock()
	if n.mu.closing {
		n.mu.Unlock()
		c.close(net.ErrClosed)
		n.forget(&c.baseConn)
		c.cancel()
		return Identity{}, nil, notSent(address, net.ErrClosed)
	}
	n.goroutines.Go(func() { _ = c.serve() })
	n.mu.Unlock()
	answer, err := c.call(ctx, m, body)
	c.close(net.ErrClosed)
	<-c.served
	return c.identity(), answer, err
}

// DialData opens a data connection to a peer. The caller closes it. Both nodes must be in the same
// cluster.
func (n *Node) DialData(ctx context.Context, to kafka.BrokerID, kind Kind) (*Conn, error) {
	o := n.peer(to)
	if o == nil {
		return nil, fmt.Errorf("%w: broker %d is not a peer", ErrNotSent, to)
	}
	if !kind.data() {
		return nil, fmt.Errorf("a %s connection cannot carry partition data", kind)
	}
	conn, peer, _, err := n.dial(ctx, o.address, to, kind)
	if err != nil {
		if ctx.Err() == nil && !errors.As(err, new(*RefusedError)) {
			n.connectionFailed(to, err)
		}
		return nil, notSent(o.address, err)
	}
	defer n.release(conn)
	c := newConn(n, conn, kind, peer)
	c.dialled = true
	if err := n.register(&c.baseConn, nil); err != nil {
		_ = conn.Close()
		return nil, notSent(o.address, err)
	}
	return c, nil
}

// notSent wraps the error of a connection attempt as ErrNotSent. Errors of a dialler already name
// the address.
func notSent(address string, err error) error {
	if _, named := errors.AsType[*net.OpError](err); named {
		return fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	return fmt.Errorf("%w: %s: %w", ErrNotSent, address, err)
}

// EventKind says how the control connection to a peer changed.
type EventKind byte

// The kinds of events.
const (
	Up   EventKind = 1 // connected, handshake complete
	Down EventKind = 2 // disconnected, or the reason has become known
)

// Event is a change of the control connection to a peer. One failure may cause several events: Down
// when the connection ends, and Down again if the redial proves that the peer died.
//
// The proof makes failover fast. A lost connection alone means little: the peer may be alive behind
// a broken network, so the controller must wait 2 s for its lease to end. But after a crash, the
// peer's machine closes the lifeline and refuses the redial within a round trip, or a new process
// answers. Then the old process can no longer serve, and is fenced at once.
type Event struct {
	Kind   EventKind
	Broker kafka.BrokerID
	// Identity is the connected process (Up), or the last one (Down).
	Identity Identity
	// Refused means that the lifeline was closed and the redial refused. This proves that the
	// process of Identity died.
	Refused bool
	// Replaced is set if another process responded to the redial. This proves that the process of
	// Identity died. Up follows.
	Replaced *Identity
}

// Proof reports whether the event proves that the peer's process, e.Identity, has died.
func (e Event) Proof() bool { return e.Kind == Down && (e.Refused || e.Replaced != nil) }

// Status is the state of a peer.
type Status struct {
	Address   string // the address that this node dials
	Connected bool
	// Identity is the connected process, or the last one; its Incarnation is zero if there was
	// none.
	Identity Identity
	// Refused means that the redial was refused, so the process of Identity is dead.
	Refused bool
	// Left means that the process of Identity has announced its shutdown.
	Left bool
	// LastHeard is the time of the last data from the peer; zero if there was none.
	LastHeard time.Time
	// Ended is when the last connection ended; zero if none has. For a connection that was closed
	// because the peer was silent, it is the time of the peer's last data.
	Ended time.Time
	// Err is the error of the last attempt to connect; nil while connected.
	Err error
}
