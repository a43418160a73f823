package peer

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"chronik/internal/base/certs"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

const (
	acceptPause   = 200 * time.Millisecond // pause after Accept fails
	acceptWarning = 10 * time.Second       // minimum interval between log lines
)

// accept accepts connections on the cluster port.
func (n *Node) accept() {
	var warned time.Time
	for {
		conn, err := n.opts.Listener.Accept()
		if err == nil {
			n.admit(conn)
			continue
		}
		if errors.Is(err, net.ErrClosed) || n.ctx.Err() != nil {
			return
		}
		if now := n.opts.Clock.Now(); now.Sub(warned) >= acceptWarning {
			n.opts.Logger.Error("cannot accept connections on the cluster port; check the limit of open files (ulimit -n)", "error", err)
			warned = now
		}
		if !clock.Sleep(n.ctx, n.opts.Clock, acceptPause) {
			return
		}
	}
}

// admit serves a connection, or closes it if there are too many.
func (n *Node) admit(conn net.Conn) {
	n.mu.Lock()
	introducing := 0
	for _, h := range n.mu.handshakes {
		if h.accepted {
			introducing++
		}
	}
	full := n.mu.accepted >= n.opts.Limits.Connections || introducing >= n.opts.Limits.Handshakes
	if full || n.mu.closing {
		n.mu.Unlock()
		if full {
			n.opts.Logger.Debug("refused a connection to the cluster port: too many connections", "remote", conn.RemoteAddr())
		}
		_ = conn.Close()
		return
	}
	n.mu.handshakes = append(n.mu.handshakes, handshake{conn, true})
	n.mu.accepted++
	n.goroutines.Go(func() { n.serve(conn) })
	n.mu.Unlock()
}

// serve serves an accepted connection.
func (n *Node) serve(socket net.Conn) {
	defer func() {
		_ = socket.Close()
		n.mu.Lock()
		n.releaseLocked(socket)
		n.mu.accepted--
		n.mu.Unlock()
	}()
	blind, routes := n.voters.Load() == nil, n.routes.Load()
	inTime := n.within(n.opts.Limits.Handshake, socket)
	in, err := n.secure(socket)
	var h hello
	var me Identity
	if err == nil {
		err = n.turnAwayClient(&in)
	}
	if err == nil {
		h, me, err = n.welcomePeer(in)
	}
	if !inTime() && err == nil {
		return
	}
	if err != nil {
		n.logRefusal(in, h, err)
		return
	}
	if h.kind == Control {
		c := newControl(n.ctx, n, in.conn, false, h.identity, me.ClusterID)
		defer c.cancel()
		c.forCall = h.expected == anyBroker
		c.admitted = !c.forCall
		if n.register(&c.baseConn, c) == nil { // if register refuses, the peer learns the reason when it dials again
			n.release(socket)
			if blind || n.routes.Load() != routes {
				n.reconsider(c)
			}
			err := c.serve()
			n.opts.Logger.Debug("control connection of a peer ended", "peer", c.identity().Broker, "reason", err)
		}
		return
	}
	if h.kind == Lifeline {
		err := n.serveLifeline(n.ctx, in.conn, h.identity)
		n.opts.Logger.Debug("lifeline of a peer ended", "peer", h.identity.Broker, "reason", err)
		return
	}
	c := newConn(n, in.conn, h.kind, h.identity)
	if n.register(&c.baseConn, nil) == nil {
		n.release(socket)
		(*n.data.Load())(c)
		_ = c.Close()
	}
}

// laneObjection keeps additional lanes from taking the places of connections that are necessary.
func (n *Node) laneObjection(kind Kind) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if kind != kind.Purpose() && n.mu.accepted > n.opts.Limits.Connections/2 {
		return "half of the connections that the cluster port allows are in use"
	}
	return ""
}

// refusal is the key by which log lines about refused connections are rate-limited.
type refusal struct {
	broker kafka.BrokerID
	text   string
}

// logRefusal logs a refused connection: as a warning if it seems to be a misconfigured node or
// Kafka client, and otherwise at debug level.
func (n *Node) logRefusal(in incoming, h hello, err error) {
	level, remote := slog.LevelDebug, in.conn.RemoteAddr()
	id := h.identity.Broker
	var refused *RefusedError
	configured := errors.As(err, &refused) && h.kind == Control
	switch {
	case configured:
		err = errors.New(refused.Text)
	case errors.Is(err, errOnlyTLS), n.advice(err) != nil:
		configured, id = true, anyBroker
	case errors.Is(err, io.EOF) && in.chain != nil && !in.below.ended:
		configured, id = true, anyBroker
		err = fmt.Errorf("the remote side closed the connection after the TLS handshake, probably because it does not accept this node's certificate; "+
			"its log has the reason. It presented the %s", certs.Describe(in.chain[0]))
	}
	key := err.Error()
	if errors.Is(err, errForeignTLS) { // the rest of the text is up to the remote side
		key = errForeignTLS.Error()
	}
	if configured && n.shouldLog(id, key) {
		level = slog.LevelWarn
	}
	attrs := []any{"remote", remote, "peer", fmt.Sprint(id), "reason", err}
	n.opts.Logger.Log(n.ctx, level, "refused a connection to the cluster port", append(attrs, n.advice(err)...)...)
}

// shouldLog reports whether to log a refusal. The same refusal is logged at most once a minute.
func (n *Node) shouldLog(id kafka.BrokerID, text string) bool {
	_, ok := n.refusals.Allow(refusal{id, text}, n.opts.Clock.Now())
	return ok
}
