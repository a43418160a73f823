package listener

import (
	"net"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
)

// stopwatch adds up the time in which the write side of a connection works for a client whose
// processing time is limited.
type stopwatch struct {
	clock clock.Clock
	on    bool
	total time.Duration
}

// begin returns the current time, or zero if the stopwatch is off.
func (w *stopwatch) begin() (now time.Time) {
	if w.on {
		now = w.clock.Now()
	}
	return now
}

// end adds the time since began, unless began is zero.
func (w *stopwatch) end(began time.Time) {
	if !began.IsZero() {
		w.total += w.clock.Now().Sub(began)
	}
}

// take returns the total and resets it.
func (w *stopwatch) take() time.Duration {
	total := w.total
	w.total = 0
	return total
}

// timedSocket is the socket of a TLS connection. It measures how long writes wait for the client.
type timedSocket struct {
	net.Conn
	clock  clock.Clock
	waited atomic.Int64 // nanoseconds
}

// promptWrite is the longest time of a write that does not wait.
const promptWrite = time.Millisecond

func (s *timedSocket) Write(b []byte) (int, error) {
	began := s.clock.Now()
	n, err := s.Conn.Write(b)
	if took := s.clock.Now().Sub(began); took > promptWrite {
		s.waited.Add(int64(took))
	}
	return n, err
}
