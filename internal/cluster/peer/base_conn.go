package peer

import (
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/lists"
)

// baseConn is the common part of all connections: the socket, and the state by which Node.sweep
// detects a silent or stalled peer.
type baseConn struct {
	node    *Node
	conn    net.Conn // the socket, or a *tls.Conn on it
	kind    Kind
	dialled bool   // this node has dialled the connection
	forCall bool   // it carries one call to an address, whichever broker is there
	seq     uint64 // numbers the connections in the order in which they were made
	peer    atomic.Pointer[Identity]

	receivedAt     atomic.Int64  // time of the last data on this connection (Node.sinceBase)
	peerReceivedAt *atomic.Int64 // time of the last data on any connection with this broker
	writes         atomic.Uint64 // counts starts and ends of writes: odd during a write
	delivery       delivery      // used only by data connections

	sweep struct { // used only by Node.sweep
		writes   uint64
		writesAt time.Duration
		pingedAt time.Duration
	}
	onClose func() // may be nil
	closing struct {
		sync.Mutex
		done   bool
		reason error
	}
}

// writeStep bounds the bytes of one write, so that the progress of a slow peer is visible.
const writeStep = 1 << 20

// write writes b on the caller's goroutine. It is not safe for concurrent use.
func (bc *baseConn) write(b []byte) error {
	for len(b) > 0 {
		step := b[:min(len(b), writeStep)]
		bc.writes.Add(1)
		_, err := bc.conn.Write(step)
		bc.writes.Add(1)
		if err != nil {
			bc.close(err)
			return bc.reason()
		}
		b = b[len(step):]
	}
	return nil
}

func (bc *baseConn) received() {
	now := int64(bc.node.sinceBase())
	bc.receivedAt.Store(now)
	bc.peerReceivedAt.Store(now)
}

// close closes the connection. The first reason is kept.
func (bc *baseConn) close(reason error) {
	bc.closing.Lock()
	first := !bc.closing.done
	if first {
		bc.closing.done, bc.closing.reason = true, reason
	}
	bc.closing.Unlock()
	if first {
		_ = socketOf(bc.conn).Close() // the caller learns the reason, not this error
		if bc.onClose != nil {
			bc.onClose()
		}
	}
}

func (bc *baseConn) reason() error {
	bc.closing.Lock()
	defer bc.closing.Unlock()
	return bc.closing.reason
}

// identity returns the identity of the peer.
func (bc *baseConn) identity() Identity { return *bc.peer.Load() }

// register adds a connection to the node's connections before its first use. It returns
// net.ErrClosed if the node is closing. It returns a *RefusedError if the cluster's level has been
// raised beyond the peer's release since the handshake, because SetLevel could not see the
// connection then.
func (n *Node) register(bc *baseConn, c *control) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.closing {
		return net.ErrClosed
	}
	if self := n.Self(); levels(self, bc.identity()) != "" {
		return &RefusedError{By: self, Text: levels(self, bc.identity())}
	}
	n.mu.lastConn++
	bc.seq = n.mu.lastConn
	bc.peerReceivedAt = n.receivedLocked(bc.identity().Broker)
	bc.received()
	n.mu.conns[bc.seq] = bc
	if c != nil {
		n.mu.controls[bc.seq] = c
	}
	return nil
}

func (n *Node) forget(bc *baseConn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.mu.conns, bc.seq)
	delete(n.mu.controls, bc.seq)
}

// oldestFirst returns the connections of Node.mu.conns or Node.mu.controls.
func oldestFirst[T any](bySeq map[uint64]T) []T {
	return lists.Map(slices.Sorted(maps.Keys(bySeq)), func(seq uint64) T { return bySeq[seq] })
}

// recordLeaving records that a peer's process announced its shutdown, so that its disconnect is not
// logged as a warning.
func (n *Node) recordLeaving(peer Identity) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.peers[peer.Broker] != nil {
		n.mu.leaving[peer.Broker] = peer.Incarnation
	}
}

func (n *Node) hasLeft(peer Identity) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	incarnation, left := n.mu.leaving[peer.Broker]
	return left && incarnation == peer.Incarnation
}

// closing reports whether the node stops.
func (n *Node) closing() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.closing
}

// handshake is a connection whose handshake is still in progress.
type handshake struct {
	socket   net.Conn
	accepted bool
}

// hold records a socket during its handshake, so that stop can close it; false if the node is
// closing.
func (n *Node) hold(conn net.Conn, accepted bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.closing {
		return false
	}
	n.mu.handshakes = append(n.mu.handshakes, handshake{conn, accepted})
	return true
}

func (n *Node) release(conn net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.releaseLocked(socketOf(conn))
}

func (n *Node) releaseLocked(socket net.Conn) {
	n.mu.handshakes = slices.DeleteFunc(n.mu.handshakes, func(h handshake) bool { return h.socket == socket })
}

// within closes conn after d unless done is called first. done reports whether it was called in
// time.
func (n *Node) within(d time.Duration, conn net.Conn) (done func() bool) {
	timer := n.opts.Clock.AfterFunc(d, func() { _ = conn.Close() })
	return timer.Stop
}

// closeReplaced closes the connections with other processes of a broker. It spares the calls to an
// address, by which nodes find out whether such a process is alive, and which one is the broker.
func (n *Node) closeReplaced(now Identity) {
	n.mu.Lock()
	conns := oldestFirst(n.mu.conns)
	n.mu.Unlock()
	for _, bc := range conns {
		if peer := bc.identity(); peer.Broker == now.Broker && !peer.SameProcess(now) && !bc.forCall {
			bc.close(errReplaced)
		}
	}
}
