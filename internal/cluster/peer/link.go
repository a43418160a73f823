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

// link is the common part of all connections: the socket, and the state by which Node.sweep detects
// a silent or stalled peer.
type link struct {
	node    *Node
	conn    net.Conn // the socket, or a *tls.Conn on it
	kind    Kind
	dialled bool   // this node has dialled the connection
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
func (l *link) write(b []byte) error {
	for len(b) > 0 {
		step := b[:min(len(b), writeStep)]
		l.writes.Add(1)
		_, err := l.conn.Write(step)
		l.writes.Add(1)
		if err != nil {
			l.close(err)
			return l.reason()
		}
		b = b[len(step):]
	}
	return nil
}

func (l *link) received() {
	now := int64(l.node.sinceBase())
	l.receivedAt.Store(now)
	l.peerReceivedAt.Store(now)
}

// close closes the connection. The first reason is kept.
func (l *link) close(reason error) {
	l.closing.Lock()
	first := !l.closing.done
	if first {
		l.closing.done, l.closing.reason = true, reason
	}
	l.closing.Unlock()
	if first {
		_ = socketOf(l.conn).Close()
		if l.onClose != nil {
			l.onClose()
		}
	}
}

func (l *link) reason() error {
	l.closing.Lock()
	defer l.closing.Unlock()
	return l.closing.reason
}

// identity returns the identity of the peer.
func (l *link) identity() Identity { return *l.peer.Load() }

// register adds a connection to the node's connections before its first use. It returns
// net.ErrClosed if the node is closing. It returns a *RefusedError if the cluster's level has been
// raised beyond the peer's release since the handshake, because SetLevel could not see the
// connection then.
func (n *Node) register(l *link, c *control) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.closing {
		return net.ErrClosed
	}
	if self := n.Self(); levels(self, l.identity()) != "" {
		return &RefusedError{By: self, Text: levels(self, l.identity())}
	}
	n.mu.lastLink++
	l.seq = n.mu.lastLink
	l.peerReceivedAt = n.receivedLocked(l.identity().Broker)
	l.received()
	n.mu.links[l.seq] = l
	if c != nil {
		n.mu.controls[l.seq] = c
	}
	return nil
}

func (n *Node) forget(l *link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.mu.links, l.seq)
	delete(n.mu.controls, l.seq)
}

// oldestFirst returns the connections of Node.mu.links or Node.mu.controls.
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

// closeReplaced closes the connections with earlier processes of a broker.
func (n *Node) closeReplaced(now Identity) {
	n.mu.Lock()
	links := oldestFirst(n.mu.links)
	n.mu.Unlock()
	for _, l := range links {
		if peer := l.identity(); peer.Broker == now.Broker && !peer.SameProcess(now) {
			l.close(errReplaced)
		}
	}
}
