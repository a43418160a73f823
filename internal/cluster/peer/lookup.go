package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// lookupTimeout lets a resolver wait 5 s for a dead name server on each of its search domains.
	lookupTimeout = 30 * time.Second
	// lookupGrace is how long a dial waits for a lookup before it uses the last result.
	lookupGrace = 250 * time.Millisecond
	// lookupRepeat is the age at which a pending lookup is repeated, in case its query was lost.
	lookupRepeat = time.Second
)

// Lookup returns the IP addresses of a host. It must return when ctx ends.
type Lookup func(ctx context.Context, host string) ([]string, error)

// SystemLookup asks the machine's resolver.
func SystemLookup(ctx context.Context, host string) ([]string, error) {
	// A shared Resolver would merge this lookup with a pending one whose query was lost.
	found, err := new(net.Resolver).LookupIPAddr(ctx, host)
	var ips []string
	for _, ip := range found {
		ips = append(ips, ip.String())
	}
	return ips, err
}

// Dialer opens the sockets to other nodes, and keeps DNS faults from separating them.
//
// Every dial looks the name up, so a node with a new IP address is found as soon as DNS has it. But
// the lookup runs on its own, and outlives the dial that began it. If the first of two name servers
// is down, for example, each lookup takes 5 s. The first dial waits that long, or leaves the result
// for its retry. Later dials use the last result after lookupGrace, as they do if the lookup fails.
type Dialer struct {
	opts    *Options
	ctx     context.Context // of the lookups
	cancel  context.CancelFunc
	lookups sync.WaitGroup
	mu      struct {
		sync.Mutex
		names map[string]*name // by host
	}
}

// name is what is known about one host. Its fields are guarded by Dialer.mu.
type name struct {
	latest   *lookup
	resolved *lookup           // the latest lookup that has succeeded; nil if none has
	err      error             // of the lookup that ended last
	accepted map[string]string // by port, the IP address that last accepted a connection
}

type lookup struct {
	began time.Time
	done  chan struct{}
	ended bool
	ips   []string
}

// candidates are the IP addresses for one dial.
type candidates struct {
	ips []string
	// doubt says why the first address may not be that of the node's machine; empty if it is.
	doubt string
}

// NewDialer returns a dialer that uses Dial, Lookup, Clock and Limits.Dial of the options.
func NewDialer(opts *Options) *Dialer {
	d := &Dialer{opts: opts}
	d.ctx, d.cancel = context.WithCancel(context.Background())
	d.mu.names = map[string]*name{}
	return d
}

// close ends the lookups and waits for them.
func (d *Dialer) close() {
	d.mu.Lock()
	d.cancel()
	d.mu.Unlock()
	d.lookups.Wait()
}

// Dial connects to host:port. For a name, the error wraps ECONNREFUSED only if the refusal came
// from the address at which the node was last reached, and DNS has just confirmed that address.
// Any other machine's refusal says nothing about the node.
func (d *Dialer) Dial(ctx context.Context, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || d.opts.Lookup == nil || !isName(host) {
		return d.connect(ctx, address, d.opts.Limits.Dial)
	}
	n := d.name(host)
	found, err := d.resolve(ctx, n, host, port)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	// A silent address, such as one of IPv6 without a route, must leave time for the next.
	timeout := d.opts.Limits.Dial / time.Duration(min(len(found.ips), 3))
	var first error
	for _, ip := range found.ips {
		conn, err := d.connect(ctx, net.JoinHostPort(ip, port), timeout)
		if err == nil {
			d.mu.Lock()
			n.accepted[port] = ip
			d.mu.Unlock()
			return conn, nil
		}
		first = cmp.Or(first, err)
	}
	if found.doubt != "" && errors.Is(first, syscall.ECONNREFUSED) {
		text := strings.TrimPrefix(first.Error(), "dial tcp ")
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("%s (%s)", text, found.doubt)}
	}
	return nil, first
}

// Prepare waits for the first lookup of host or host:port, so that later dials are quick.
func (d *Dialer) Prepare(ctx context.Context, address string) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	if isName(host) {
		_, _ = d.resolve(ctx, d.name(host), host, port) // Dial reports the error
	}
}

func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && host != ""
}

func (d *Dialer) connect(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return d.opts.Dial(ctx, "tcp", address)
}

func (d *Dialer) name(host string) *name {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.names[host] == nil {
		if len(d.mu.names) >= maxTracked {
			clear(d.mu.names)
		}
		d.mu.names[host] = &name{accepted: map[string]string{}}
	}
	return d.mu.names[host]
}

// resolve returns at least one address, or an error.
func (d *Dialer) resolve(ctx context.Context, n *name, host, port string) (candidates, error) {
	for {
		l, err := d.begin(n, host)
		if err != nil {
			return candidates{}, err
		}
		grace := d.opts.Clock.NewTimer(lookupGrace)
		select {
		case <-l.done:
		case <-grace.C():
		case <-ctx.Done():
		}
		grace.Stop()
		if ctx.Err() != nil {
			return candidates{}, fmt.Errorf("look up %s: %w", host, ctx.Err())
		}
		if found, err := d.candidates(n, l, port); err != nil || len(found.ips) > 0 {
			return found, err
		}
	}
}

// begin starts a lookup, or returns a pending one that is recent.
func (d *Dialer) begin(n *name, host string) (*lookup, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ctx.Err() != nil {
		return nil, net.ErrClosed
	}
	now := d.opts.Clock.Now()
	if n.latest == nil || n.latest.ended || now.Sub(n.latest.began) >= lookupRepeat {
		l := &lookup{began: now, done: make(chan struct{})}
		n.latest = l
		d.lookups.Go(func() { d.run(n, l, host) })
	}
	return n.latest, nil
}

func (d *Dialer) run(n *name, l *lookup, host string) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(d.ctx, lookupTimeout)
	defer cancel()
	ips, err := d.opts.Lookup(ctx, host)
	if err == nil && len(ips) == 0 {
		err = &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	l.ended = true
	l.ips = ips
	n.err = err
	if err == nil && (n.resolved == nil || !l.began.Before(n.resolved.began)) {
		n.resolved = l
	}
}

// candidates returns the addresses for a dial that has waited for the lookup l; none if no lookup
// of the name has ended yet.
func (d *Dialer) candidates(n *name, l *lookup, port string) (candidates, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n.resolved == nil {
		return candidates{}, n.err
	}
	found := candidates{ips: n.resolved.ips}
	at := slices.Index(found.ips, n.accepted[port])
	if at > 0 {
		found.ips = slices.Concat(found.ips[at:], found.ips[:at])
	}
	switch {
	case n.resolved != l && n.err != nil:
		found.doubt = "the last known address; " + n.err.Error()
	case n.resolved != l:
		found.doubt = "the last known address; the name lookup is slow"
	case at < 0 && n.accepted[port] != "":
		found.doubt = "the node was last reached at " + n.accepted[port]
	}
	return found, nil
}
