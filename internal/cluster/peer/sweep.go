package peer

import (
	"maps"
	"time"
)

// sweep is one goroutine for all connections. It sends pings and closes connections that are silent
// or stalled. This avoids a timer for every read and write.
func (n *Node) sweep() {
	limits := n.opts.Limits
	interval := max(min(limits.Ping, limits.Silence)/4, time.Millisecond)
	ticker := n.opts.Clock.NewTicker(interval)
	defer ticker.Stop()
	last, patientUntil := n.sinceBase(), time.Duration(0)
	for {
		select {
		case <-ticker.C():
		case <-n.ctx.Done():
			return
		}
		now := n.sinceBase()
		if now-last > limits.Silence/2 {
			patientUntil = now + limits.Silence // this process was suspended: data from peers may wait to be read
			n.caughtUpAt.Store(int64(now + interval))
		}
		last = now
		n.sweptAt.Store(int64(now))
		n.mu.Lock()
		links, controls := oldestFirst(n.mu.links), maps.Clone(n.mu.controls)
		n.mu.Unlock()
		for _, l := range links {
			n.sweepOne(l, controls[l.seq], now, now >= patientUntil)
		}
	}
}

// Resuming reports whether this process has just resumed after being suspended. Status is
// unreliable then: data that has waited in a socket counts as just heard, although the peer may
// have closed the connection long ago.
func (n *Node) Resuming() bool {
	now := n.sinceBase()
	return now-time.Duration(n.sweptAt.Load()) > n.opts.Limits.Silence/2 || now < time.Duration(n.caughtUpAt.Load())
}

// sweepOne checks one connection; c is nil for a data connection.
func (n *Node) sweepOne(l *link, c *control, now time.Duration, judge bool) {
	limits := n.opts.Limits
	if c != nil && c.dialled && now-l.sweep.pingedAt >= limits.Ping {
		l.sweep.pingedAt = now
		c.send(framePing, false)
	}
	// A data connection may be idle, so data on any connection with the broker counts.
	received := &l.receivedAt
	if c == nil {
		received = l.peerReceivedAt
	}
	if judge && now-time.Duration(received.Load()) > limits.Silence {
		l.close(errSilent)
		return
	}
	writes := l.writes.Load()
	if writes%2 == 0 || writes != l.sweep.writes || l.sweep.writesAt == 0 || !judge {
		l.sweep.writes, l.sweep.writesAt = writes, now
		return
	}
	if now-l.sweep.writesAt > limits.WriteStall {
		l.close(errStalled)
	}
}
