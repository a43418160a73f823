package httpapi

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// Limits for slow, stalled and too many clients, which would otherwise occupy memory and file
// descriptors. Event streams and profiles have longer deadlines.
const (
	connectionsMax = 256              // further connections are closed at once
	requestMax     = 30 * time.Second // time to receive a request with its body, which is ignored
	answerMax      = 30 * time.Second // time for the client to read the response
	profileMax     = 120              // duration of a profile, in seconds
	profilesMax    = 4                // profiles in progress
	profileGrace   = 1 * time.Minute  // time for the client to read a profile
	insideMax      = 16               // reads of the console in progress, and reads of other nodes
	slotWait       = 5 * time.Second  // time that these wait for a slot
)

// inTime limits the time in which the client must read the response.
func (s *Server) inTime(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		// net/http resets the deadline before the next request on the connection.
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(s.answerMax))
		h(w, r)
	}
}

// limited refuses requests while all slots are taken. The console and other nodes make several
// requests for one of their clients, so they have their own slots for reads, and wait for a slot.
func (s *Server) limited(slots chan struct{}, h http.HandlerFunc) http.HandlerFunc {
	return s.inTime(func(w http.ResponseWriter, r *http.Request) {
		slots, via := slots, callerOf(r).via
		if slots == s.slots && via != viaListener {
			slots = s.inside[via]
		}
		if !takeSlot(r.Context(), slots, via != viaListener) {
			w.Header().Set("Retry-After", "1")
			fail(w, http.StatusServiceUnavailable, "too many requests in progress (the limit is %d)", cap(slots))
			return
		}
		defer func() { <-slots }()
		h(w, r)
	})
}

// limitedLogins is limited for a handler that checks the client's login.
func (s *Server) limitedLogins(slots chan struct{}, h http.HandlerFunc) http.HandlerFunc {
	return s.loginFirst(s.limited(slots, h))
}

func takeSlot(ctx context.Context, slots chan struct{}, wait bool) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
		if !wait {
			return false
		}
	}
	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
	case <-time.After(slotWait):
	}
	return false
}

// profile limits the duration and the number of profiles.
func (s *Server) profile(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if given := r.FormValue("seconds"); given != "" {
			if n, err := strconv.ParseFloat(given, 64); err != nil || !(n > 0 && n <= profileMax) {
				http.Error(w, fmt.Sprintf("seconds=%s: want more than 0 and at most %d", given, profileMax), http.StatusBadRequest)
				return
			}
		}
		select {
		case s.profiles <- struct{}{}:
			defer func() { <-s.profiles }()
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, fmt.Sprintf("too many profiles in progress (the limit is %d)", profilesMax), http.StatusServiceUnavailable)
			return
		}
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Time{}) // a read deadline would end the request
		_ = control.SetWriteDeadline(time.Now().Add(profileMax*time.Second + profileGrace))
		h(w, r)
	}
}

// boundedListener closes new connections while all slots are taken.
type boundedListener struct {
	net.Listener
	slots chan struct{}
}

func (l *boundedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case l.slots <- struct{}{}:
			return &boundedConn{Conn: conn, listener: l}, nil
		default:
			_ = conn.Close()
		}
	}
}

// boundedConn releases its slot when it is closed.
type boundedConn struct {
	net.Conn
	listener *boundedListener
	once     sync.Once
}

func (c *boundedConn) Close() error {
	c.once.Do(func() { <-c.listener.slots })
	return c.Conn.Close()
}

// clientStreamsMax is the number of record streams of one user, or of one address without a login.
// The right to read one topic must not suffice to take all streams.
const clientStreamsMax = streamsMax / 2

// streamCounts counts the open record streams by client.
type streamCounts struct {
	mu struct {
		sync.Mutex
		open map[string]int
	}
}

// add counts a stream, unless the client is at its limit.
func (c *streamCounts) add(client string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.open[client] == clientStreamsMax {
		return false
	}
	if c.mu.open == nil {
		c.mu.open = map[string]int{}
	}
	c.mu.open[client]++
	return true
}

func (c *streamCounts) remove(client string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.open[client]--; c.mu.open[client] == 0 {
		delete(c.mu.open, client)
	}
}
