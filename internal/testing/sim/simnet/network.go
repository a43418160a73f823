package simnet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// Options configure a [Network].
type Options struct {
	Seed uint64
	// A segment takes between DelayMin and DelayMax, and one segment in SlowOneIn takes up to
	// SlowMax. Defaults: 50 µs to 500 µs, none slow.
	DelayMin, DelayMax time.Duration
	SlowOneIn          uint64
	SlowMax            time.Duration
	// Window is the maximum number of bytes in flight in one direction of a connection; default 256
	// KiB.
	Window int
}

// Network connects hosts.
type Network struct {
	opts Options
	mu   sync.Mutex

	hosts   map[string]*Host
	cuts    map[link]bool
	defects map[link][]*Defect
	slow    map[link]time.Duration // additional delay of each segment
	dials   map[link]uint64        // number of dials
	pipes   map[uint64]*pipe       // open pipes by number
	last    uint64                 // number of the last pipe
	changed sync.Cond              // signals changes of hosts and cuts
	digest  uint64
}

// link is a direction between two hosts.
type link struct{ from, to string }

// New returns a network without hosts.
func New(opts Options) *Network {
	if opts.DelayMin == 0 && opts.DelayMax == 0 {
		opts.DelayMin, opts.DelayMax = 50*time.Microsecond, 500*time.Microsecond
	}
	opts.Window = cmp.Or(opts.Window, 256<<10)
	n := &Network{opts: opts, hosts: map[string]*Host{}, cuts: map[link]bool{}, slow: map[link]time.Duration{},
		dials: map[link]uint64{}, pipes: map[uint64]*pipe{}, defects: map[link][]*Defect{}}
	n.changed.L = &n.mu
	return n
}

// Host is a machine with an IP address. It is off until Boot.
type Host struct {
	net     *Network
	ip      string
	on      bool
	refuses bool
	ports   map[int]*listener
	nextOut int // next local port for dials
}

// Host returns the host with an IP address and creates it if needed.
func (n *Network) Host(ip string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.hostLocked(ip)
}

func (n *Network) hostLocked(ip string) *Host {
	h := n.hosts[ip]
	if h == nil {
		h = &Host{net: n, ip: ip, ports: map[int]*listener{}, nextOut: 40000}
		n.hosts[ip] = h
	}
	return h
}

// Boot turns the host on if needed and starts a process. Peers of connections from before a power
// loss receive a reset when they use them.
func (h *Host) Boot() *Process {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.on = true
	for _, p := range h.net.sortedPipes() {
		if p.to == h && p.lost && len(p.segments) > 0 {
			p.segments, p.queued = nil, 0
			p.back.lost = false
			p.back.resetLocked(false) // the sender retransmits unacknowledged bytes
		}
	}
	h.net.changed.Broadcast()
	return &Process{host: h, conns: map[*conn]struct{}{}, listeners: map[*listener]struct{}{}}
}

// RefuseDials makes the host refuse dials although its processes listen. Open connections stay.
func (h *Host) RefuseDials(refuse bool) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.refuses = refuse
}

// Cut blocks one direction between two hosts. Data waits until Heal.
func (n *Network) Cut(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[link{from, to}] = true
	n.changed.Broadcast()
}

// Isolate cuts both directions between a host and others.
func (n *Network) Isolate(ip string, others ...string) {
	for _, other := range others {
		n.Cut(ip, other)
		n.Cut(other, ip)
	}
}

// Heal ends a cut. Waiting data arrives after one delay.
func (n *Network) Heal(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.healLocked(link{from, to})
}

func (n *Network) healLocked(l link) {
	if !n.cuts[l] {
		return
	}
	delete(n.cuts, l)
	now := time.Now()
	for _, p := range n.sortedPipes() {
		if p.from.ip == l.from && p.to.ip == l.to {
			p.postponeLocked(now.Add(n.opts.DelayMax))
		}
		if p.from.ip == l.to && p.to.ip == l.from { // acknowledgements arrive again
			p.unacked = 0
			p.writable.Broadcast()
		}
	}
	n.changed.Broadcast()
}

// HealAll ends all cuts, defects, delays and refusals.
func (n *Network) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range slices.SortedFunc(maps.Keys(n.cuts), compareLinks) {
		n.healLocked(l)
	}
	clear(n.slow)
	n.repairAllLocked()
	for _, h := range n.hosts {
		h.refuses = false
	}
}

// Slow adds a delay to every segment of a direction; 0 ends it.
func (n *Network) Slow(from, to string, delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.slow[link{from, to}] = delay
}

// Reset resets all connections between two hosts, even within a message.
func (n *Network) Reset(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.sortedPipes() {
		if p.from.ip == a && p.to.ip == b || p.from.ip == b && p.to.ip == a {
			p.resetLocked(true)
		}
	}
}

// Digest covers the link, content and time of every delivered segment. Two runs with the same
// digest had the same traffic.
func (n *Network) Digest() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.digest
}

// locked returns a function that calls f under the lock.
func (n *Network) locked(f func()) func() {
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		f()
	}
}

func (n *Network) sortedPipes() []*pipe {
	return slices.SortedFunc(maps.Values(n.pipes), func(a, b *pipe) int { return cmp.Compare(a.id, b.id) })
}

func compareLinks(a, b link) int {
	return slices.Compare([]string{a.from, a.to}, []string{b.from, b.to})
}

// hash mixes numbers. It is the only source of randomness.
func hash(values ...uint64) uint64 {
	h := uint64(0x9e3779b97f4a7c15)
	for _, v := range values {
		h ^= v
		h ^= h >> 30
		h *= 0xbf58476d1ce4e5b9
		h ^= h >> 27
		h *= 0x94d049bb133111eb
		h ^= h >> 31
	}
	return h
}

func hashString(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}

// backlog is the maximum number of connections to be accepted.
const backlog = 128

// Process opens sockets on a host. Killing it closes them.
type Process struct {
	host      *Host
	over      bool
	conns     map[*conn]struct{}
	listeners map[*listener]struct{}
}

// Kill ends the process. The host's kernel closes its sockets: peers see EOF, or a reset if the
// process had left data unread. Later dials are refused.
func (p *Process) Kill() {
	n := p.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.over {
		return
	}
	p.over = true
	for _, c := range p.sortedConns() {
		c.dead = true
		if c.in.unread() {
			c.out.resetLocked(true)
		} else {
			c.out.endLocked()
			c.out.killed = c.out.ended && !c.out.reset
		}
		c.endLocked()
	}
	p.closeListenersLocked()
	n.changed.Broadcast()
}

// PowerOff ends the process and turns the host off. Data in flight is lost, and peers are not
// notified.
func (p *Process) PowerOff() {
	n := p.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	p.host.on = false
	if !p.over {
		p.over = true
		for _, c := range p.sortedConns() {
			c.dead = true
			c.in.lost, c.out.lost = true, true
			c.out.segments, c.out.queued = nil, 0
			unread, queued := c.in.segments, c.in.queued // retransmitted by the sender, which got no acknowledgement
			c.endLocked()
			c.in.segments, c.in.queued = unread, queued
		}
		p.closeListenersLocked()
	}
	n.changed.Broadcast()
}

func (p *Process) sortedConns() []*conn {
	return slices.SortedFunc(maps.Keys(p.conns), func(a, b *conn) int {
		return int(int64(a.in.id) - int64(b.in.id))
	})
}

func (p *Process) closeListenersLocked() {
	byPort := func(a, b *listener) int { return a.address.Port - b.address.Port }
	for _, l := range slices.SortedFunc(maps.Keys(p.listeners), byPort) {
		l.closeLocked()
	}
}

var errProcessOver = errors.New("process killed")

// listener is a listening port.
type listener struct {
	process *Process
	address *net.TCPAddr
	pending []*conn
	closed  bool
	arrived sync.Cond
}

// Listen opens a port of the host. It ignores the host part of the address; port 0 selects a free
// port.
func (p *Process) Listen(_, address string) (net.Listener, error) {
	n := p.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	_, portText, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	port, err := strconv.Atoi(portText)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	if p.over {
		return nil, errProcessOver
	}
	for port == 0 || p.host.ports[port] != nil && portText == "0" {
		p.host.nextOut++
		port = p.host.nextOut
	}
	addr := &net.TCPAddr{IP: net.ParseIP(p.host.ip), Port: port}
	if p.host.ports[port] != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: addr, Err: os.NewSyscallError("bind", syscall.EADDRINUSE)}
	}
	l := &listener{process: p, address: addr}
	l.arrived.L = &n.mu
	p.host.ports[port] = l
	p.listeners[l] = struct{}{}
	return l, nil
}

func (l *listener) Addr() net.Addr { return l.address }

func (l *listener) Accept() (net.Conn, error) {
	n := l.process.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(l.pending) == 0 && !l.closed {
		l.arrived.Wait()
	}
	if l.closed {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.address, Err: net.ErrClosed}
	}
	c := l.pending[0]
	l.pending = l.pending[1:]
	return c, nil
}

func (l *listener) Close() error {
	n := l.process.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if l.closed {
		return &net.OpError{Op: "close", Net: "tcp", Addr: l.address, Err: net.ErrClosed}
	}
	l.closeLocked()
	return nil
}

func (l *listener) closeLocked() {
	l.closed = true
	delete(l.process.host.ports, l.address.Port)
	delete(l.process.listeners, l)
	for _, c := range l.pending {
		if !c.dead {
			c.dead = true
			c.out.resetLocked(true)
			c.endLocked()
		}
	}
	l.pending = nil
	l.arrived.Broadcast()
}

// Dial connects to a port of a host. If packets are lost it blocks until ctx ends.
func (p *Process) Dial(ctx context.Context, _, address string) (net.Conn, error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if host == "localhost" {
		host = p.host.ip
	}
	port, err := strconv.Atoi(portText)
	if err != nil || net.ParseIP(host) == nil {
		return nil, fmt.Errorf("dial %s: address must be IP:PORT", address)
	}
	n := p.host.net
	defer context.AfterFunc(ctx, n.locked(n.changed.Broadcast))()
	n.mu.Lock()
	defer n.mu.Unlock()
	target := n.hostLocked(host)
	remote := &net.TCPAddr{IP: net.ParseIP(host), Port: port}
	c, err := p.dialLocked(ctx, target, remote)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: remote, Err: err}
	}
	return c, nil
}

func (p *Process) dialLocked(ctx context.Context, target *Host, remote *net.TCPAddr) (*conn, error) {
	n, there, back := p.host.net, link{p.host.ip, target.ip}, link{target.ip, p.host.ip}
	n.dials[there]++
	label := hash(hashString(there.from), hashString(there.to), n.dials[there])
	arrival := time.Time{}
	for {
		switch {
		case p.over:
			return nil, errProcessOver
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return nil, os.ErrDeadlineExceeded
		case ctx.Err() != nil:
			return nil, ctx.Err()
		}
		rejected := n.rejects(there, remote.Port)
		unanswered := !rejected && n.rejects(back, 0)
		if !target.on || n.cuts[there] || n.cuts[back] || unanswered {
			arrival = time.Time{}
			n.changed.Wait()
			continue
		}
		if arrival.IsZero() {
			arrival = time.Now().Add(n.delay(there, label, 0) + n.delay(back, label, 1))
			arrival = arrival.Add(n.lossDelay(there, label, 0, dialRetries) + n.lossDelay(back, label, 1, dialRetries))
			timer := time.AfterFunc(time.Until(arrival), n.locked(n.changed.Broadcast))
			defer timer.Stop()
		}
		if time.Now().Before(arrival) {
			n.changed.Wait()
			continue
		}
		l := target.ports[remote.Port]
		if l == nil || rejected || target.refuses || len(l.pending) >= backlog {
			return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
		}
		return p.connectLocked(l, remote, label), nil
	}
}

func (p *Process) connectLocked(l *listener, remote *net.TCPAddr, label uint64) *conn {
	n := p.host.net
	p.host.nextOut++
	local := &net.TCPAddr{IP: net.ParseIP(p.host.ip), Port: p.host.nextOut}
	out, in := n.newPipe(p.host, l.process.host, hash(label, 1)), n.newPipe(l.process.host, p.host, hash(label, 2))
	out.back, in.back = in, out
	out.port, in.port = remote.Port, local.Port
	near := &conn{process: p, local: local, remote: remote, in: in, out: out}
	far := &conn{process: l.process, local: remote, remote: local, in: out, out: in}
	near.peer, far.peer = far, near
	p.conns[near] = struct{}{}
	l.process.conns[far] = struct{}{}
	l.pending = append(l.pending, far)
	l.arrived.Signal()
	return near
}

// Loopback returns a process on the host 127.0.0.1 of a new network. Its Listen and Dial replace
// those of package net in a test whose servers and clients share one machine. No other test and no
// other program can take its ports.
func Loopback() *Process { return New(Options{}).Host("127.0.0.1").Boot() }
