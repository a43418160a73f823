package listener

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/certs"
	"chronik/internal/base/clock"
	"chronik/internal/base/lists"
	"chronik/internal/node/http/api"
)

// listener is one configured address.
type listener struct {
	net.Listener
	ListenerOptions
	files  *tlsFiles   // set only for a TLS listener
	config *tls.Config // set only for a TLS listener
	logins logins
}

func (s *Server) listen() error {
	if len(s.opts.Listeners) == 0 {
		return errors.New("no Kafka listener configured")
	}
	open := s.opts.Listen
	if open == nil {
		open = net.Listen
	}
	for _, o := range s.opts.Listeners {
		l := &listener{ListenerOptions: o, logins: newLogins(o.Auth)}
		if o.TLS != nil {
			files, err := s.tlsFiles(*o.TLS)
			if err != nil {
				return fmt.Errorf("listener %s: %w", o.Name, err)
			}
			l.files, l.config = files, files.serverConfig()
		}
		socket, err := open("tcp", o.Address)
		if err != nil {
			return fmt.Errorf("listener %s: %w", o.Name, err)
		}
		l.Listener = socket
		s.listeners = append(s.listeners, l)
	}
	return nil
}

// tlsFiles returns the files of a TLS listener, which listeners with the same options share.
func (s *Server) tlsFiles(o TLSOptions) (*tlsFiles, error) {
	for _, f := range s.tls {
		if f.opts == o {
			return f, nil
		}
	}
	use := "clients"
	if len(s.tls) > 0 {
		use = fmt.Sprintf("clients %d", len(s.tls)+1)
	}
	f, err := loadTLS(o, use, s.opts.Clock, s.opts.Logger)
	if err == nil {
		s.tls = append(s.tls, f)
	}
	return f, err
}

// Certificates returns the certificates of the TLS listeners.
func (s *Server) Certificates() []*certs.Source {
	return lists.Map(s.tls, func(f *tlsFiles) *certs.Source { return f.source })
}

// ReloadStores reads the files of a TLS listener again, by its index in Options.Listeners. After an
// error, the previous content stays in use.
func (s *Server) ReloadStores(listener int, validateOnly bool) error {
	return s.listeners[listener].files.source.Reload(validateOnly)
}

// accept accepts connections until the listener is closed.
func (s *Server) accept(l *listener) {
	var warned time.Time
	for {
		conn, err := l.Accept()
		if err == nil {
			s.limitBuffers(conn)
			s.admit(l, conn)
			s.paceConnections()
			continue
		}
		if errors.Is(err, net.ErrClosed) || s.ctx.Err() != nil {
			return
		}
		// The process has probably reached its limit of open files. New connections wait in the
		// kernel's queue.
		if now := s.opts.Clock.Now(); now.Sub(warned) >= acceptWarning {
			s.opts.Logger.Error("connections cannot be accepted; is the limit of open files (ulimit -n) too low?", "listener", l.Name, "error", err)
			warned = now
		}
		if !clock.Sleep(s.ctx, s.opts.Clock, acceptPause) {
			return
		}
	}
}

const (
	acceptPause   = 200 * time.Millisecond // after a failed accept
	acceptWarning = 10 * time.Second       // minimum time between two warnings about failed accepts
)

// admit starts serving a connection, or closes it if a limit is reached.
func (s *Server) admit(l *listener, conn net.Conn) {
	limits, ip := s.opts.ConnectionLimits(), remoteAddress(conn.RemoteAddr())
	s.mu.Lock()
	full := limits.reached(len(s.mu.connections), s.mu.byIP, ip)
	if full == "" {
		full = s.admitRate(ip)
	}
	if full != "" || s.mu.closing {
		s.mu.Unlock()
		if full != "" {
			s.refuseConnection(l, &limits, full, ip)
		}
		_ = conn.Close()
		return
	}
	s.mu.byIP[ip]++
	c := s.newConnection(l, conn)
	s.mu.lastID++
	c.api.ID = s.mu.lastID
	s.mu.connections[c.api.ID] = c
	s.goroutines.Add(1)
	s.mu.Unlock()
	s.counters.accepted.Add(1)
	go c.serve()
}

// refuseConnection counts a refused connection, and logs the 1st, 2nd, 4th, 8th refusal and so on.
func (s *Server) refuseConnection(l *listener, limits *ConnectionLimits, limit string, ip netip.Addr) {
	if limit == limits.totalText() {
		s.fullness.note(s.opts.Clock.Now())
	}
	s.opts.Refusals.Note(api.RefusalKind{Error: api.RefusedConnection, Host: ip.String(), Limit: !limits.bans(ip)}, "the limit is "+limit)
	if n := s.counters.refusedConnections.Add(1); n&(n-1) == 0 {
		s.opts.Logger.Warn("connection refused: too many connections", "listener", l.Name, "client", ip, "limit", limit, "refused", n)
	}
}

// forget removes a connection once its goroutines end.
func (s *Server) forget(c *connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.connections, c.api.ID)
	if ip := c.api.Remote; s.mu.byIP[ip] > 1 {
		s.mu.byIP[ip]--
	} else {
		delete(s.mu.byIP, ip)
	}
	s.counters.closedIn.Add(c.reader.BytesRead())
	s.counters.closedOut.Add(c.written.Load())
}

// ConnectionLimits bound the number of connections.
type ConnectionLimits struct {
	Total     int                // max.connections
	PerIP     int                // max.connections.per.ip
	Overrides map[netip.Addr]int // max.connections.per.ip.overrides
	Files     int                // file descriptors available for connections; 0 means no limit
	Memory    int                // connections that fit the memory; 0 means no limit
	Rate      int                // max.connection.creation.rate, per second; 0 means no limit
}

func (l *ConnectionLimits) total() int {
	return min(l.Total, cmp.Or(l.Files, l.Total), cmp.Or(l.Memory, l.Total))
}

// totalText names the lowest limit of all connections.
func (l *ConnectionLimits) totalText() string {
	switch l.total() {
	case l.Total:
		return fmt.Sprintf("max.connections=%d", l.Total)
	case l.Files:
		return fmt.Sprintf("%d, by the limit of open files (ulimit -n)", l.Files)
	}
	return fmt.Sprintf("%d, by the memory limit (set max.connections for more)", l.Memory)
}

// override returns the address whose entry in Overrides applies to ip; the zero value if none does.
func (l *ConnectionLimits) override(ip netip.Addr) netip.Addr {
	if _, ok := l.Overrides[ip]; ok {
		return ip
	}
	other, _ := acl.Covering(ip)
	if _, ok := l.Overrides[other]; ok {
		return other
	}
	return netip.Addr{}
}

// bans reports whether the operator allows an address no connection at all.
func (l *ConnectionLimits) bans(ip netip.Addr) bool {
	if entry := l.override(ip); entry.IsValid() {
		return l.Overrides[entry] == 0
	}
	return l.PerIP == 0
}

// reached returns the limit that one more connection from ip would exceed, "" if there is none.
// open and byIP count the open connections, in total and by address.
func (l *ConnectionLimits) reached(open int, byIP map[netip.Addr]int, ip netip.Addr) string {
	if open >= l.total() {
		return l.totalText()
	}
	entry := l.override(ip)
	if !entry.IsValid() {
		if byIP[ip] >= l.PerIP {
			return fmt.Sprintf("max.connections.per.ip=%d", l.PerIP)
		}
		return ""
	}
	counted := byIP[entry]
	if v6 := netip.IPv6Loopback(); entry != v6 && entry == l.override(v6) {
		counted += byIP[v6] // both addresses of localhost share the limit
	}
	if most := l.Overrides[entry]; counted >= most {
		return fmt.Sprintf("max.connections.per.ip.overrides=%s:%d", entry, most)
	}
	return ""
}
