package simnet

import (
	"slices"
	"time"
)

// Defect is a fault of one direction between two hosts. Fields with zero values have no effect.
type Defect struct {
	// Reject is a firewall that answers packets with a reset. Dials are refused, and the sender's
	// end of an open connection is reset when it next sends. The other end learns nothing.
	Reject bool
	// Port limits Reject to packets for this port. Connections in the other direction still work.
	Port int
	// MTU is the size of the largest write that arrives. A larger one blocks its connection.
	MTU int
	// LossPercent is the share of packets that TCP has to send again, after its timeouts.
	LossPercent uint64
	// BytesPerSecond limits the throughput of each connection.
	BytesPerSecond int
}

// Impair adds a defect to a direction, until repair or HealAll is called.
func (n *Network) Impair(from, to string, d Defect) (repair func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := link{from, to}
	n.defects[l] = append(n.defects[l], &d)
	return n.locked(func() {
		n.defects[l] = slices.DeleteFunc(n.defects[l], func(other *Defect) bool { return other == &d })
		n.wakeAllLocked()
	})
}

func (n *Network) wakeAllLocked() {
	for _, p := range n.sortedPipes() {
		p.readable.Broadcast()
		p.writable.Broadcast()
	}
	n.changed.Broadcast()
}

// headSize is the maximum length of Connection.Head.
const headSize = 32

// Connection describes an open connection.
type Connection struct {
	From, To string // the host that dialled, and the host that accepted
	Port     int    // of To
	Head     []byte // the first bytes that From has sent
}

// Silence loses all further packets of the connections that pick selects, as a NAT that has lost
// their state does. It returns their number. New connections work, and HealAll resets the old ones.
func (n *Network) Silence(pick func(Connection) bool) (count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.sortedPipes() {
		dialled := p.id < p.back.id
		if dialled && !p.silenced && pick(Connection{p.from.ip, p.to.ip, p.port, p.head}) {
			p.silenced, p.back.silenced = true, true
			count++
		}
	}
	return count
}

func (n *Network) repairAllLocked() {
	if len(n.defects) > 0 {
		clear(n.defects)
		n.wakeAllLocked()
	}
	for _, p := range n.sortedPipes() {
		if p.silenced {
			p.silenced = false
			p.segments = nil
			p.sendResetLocked(true)
		}
	}
}

// rejects reports whether a firewall rejects packets for a port.
func (n *Network) rejects(l link, port int) bool {
	return slices.ContainsFunc(n.defects[l], func(d *Defect) bool { return d.Reject && (d.Port == 0 || d.Port == port) })
}

func (p *pipe) link() link { return link{p.from.ip, p.to.ip} }

func (p *pipe) rejected() bool { return p.net.rejects(p.link(), p.port) }

// tooLarge reports whether a segment cannot arrive because of its size.
func (p *pipe) tooLarge(s segment) bool {
	return !s.counted && slices.ContainsFunc(p.net.defects[p.link()], func(d *Defect) bool { return d.MTU > 0 && len(s.data) > d.MTU })
}

// The delay of a packet that is lost once, twice, or more often. Linux sends a tail loss probe
// before it begins to double its timeout.
var (
	dataRetries = []time.Duration{200 * time.Millisecond, 400 * time.Millisecond, 800 * time.Millisecond}
	dialRetries = []time.Duration{time.Second, 2 * time.Second, 3 * time.Second}
)

// lossDelay draws the time that the retransmissions of a message take.
func (n *Network) lossDelay(l link, label, message uint64, retries []time.Duration) (delay time.Duration) {
	for _, d := range n.defects[l] {
		for i, retry := range retries {
			if hash(n.opts.Seed, label, message, uint64(i))%100 >= d.LossPercent {
				break
			}
			delay = max(delay, retry)
		}
	}
	return delay
}

// sendTime returns how long a segment occupies the connection.
func (p *pipe) sendTime(size int) (longest time.Duration) {
	for _, d := range p.net.defects[p.link()] {
		if d.BytesPerSecond > 0 {
			longest = max(longest, time.Duration(size)*time.Second/time.Duration(d.BytesPerSecond))
		}
	}
	return longest
}
