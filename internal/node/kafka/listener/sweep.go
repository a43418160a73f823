package listener

import (
	"log/slog"
	"sync/atomic"
	"time"
)

// sweepInterval is the interval at which all connections are checked.
const sweepInterval = time.Second

// These limits apply only while other requests wait for memory, so that slow clients cannot hold
// it. After frameGrace, a partially received request must arrive fast enough to be complete within
// frameEnd. A client whose unread responses or queued requests occupy memory must read responsePace
// bytes in each responseGrace.
const (
	frameGrace    = 2 * time.Second
	frameEnd      = 10 * time.Second
	responseGrace = 2 * time.Second
	responsePace  = 256 << 10
)

// sweepState is what [Server.sweep], which closes idle and stalled connections, remembers about a
// connection.
type sweepState struct {
	activity  int64 // bytes read and written plus completed requests, at activeAt
	activeAt  time.Time
	written   int64
	writtenAt time.Time // when a write last began or made progress
	blocked   int64     // bytes written at blockedAt
	// blockedAt is when other requests began to wait for memory that the client occupies; zero if
	// no request waits.
	blockedAt   time.Time
	request     int64 // the sequence number on this connection of the partially received request
	requestAt   time.Time
	requestBase int64 // bytes of that request that had arrived at requestAt
	pending     int64 // the number of the oldest unfinished request at the previous sweep; 0 for none
	closed      bool  // the sweeper has closed the connection
	revoked     bool  // the credential was revoked at the previous sweep
}

// sweep closes connections that are idle, whose client does not read its responses, or that occupy
// memory for which other connections wait. While the limit of connections is reached, sweep also
// closes connections that have never sent a request. The sweeper replaces deadlines on every read
// and write, which would need a timer for each request.
func (s *Server) sweep() {
	ticker := s.opts.Clock.NewTicker(sweepInterval)
	defer ticker.Stop()
	badNetwork := false
	for {
		select {
		case <-ticker.C():
		case <-s.ctx.Done():
			return
		}
		now := s.opts.Clock.Now()
		for _, f := range s.tls {
			f.refresh(now)
		}
		for _, l := range s.listeners {
			if l.Auth != nil {
				l.Auth.Maintain(s.ctx)
			}
		}
		s.quotas.Update(s.clientQuotas(), now)
		framesWaiting := s.frames.Waiting()
		responsesOver := s.responsesOver()
		open := s.open()
		limits := s.opts.ConnectionLimits()
		full := len(open) >= limits.total()
		if full {
			s.fullness.note(now)
		}
		badNetwork = s.checkNetwork(badNetwork, open)
		stuck := s.opts.Stuck != nil && s.opts.Stuck()
		for _, c := range open {
			if c.waiting() && stuck {
				s.reset(c, "its request may be waiting for a disk that hangs")
				continue
			}
			if full && c.silent(now) {
				s.disconnect(c, "no request received, and the limit of connections is reached", &s.counters.idle)
				continue
			}
			// The read loop may be waiting for a request, and then does not check the pause.
			c.liftPause()
			s.sweepOne(c, now, framesWaiting, responsesOver)
		}
	}
}

// checkNetwork returns the result of Options.BadNetwork, and resets the connections if it has just
// become true. A request whose packets are lost never arrives here, so its client would wait for
// its timeout. An orderly close could wait behind a lost response, too.
func (s *Server) checkNetwork(wasBad bool, open []*connection) bool {
	bad := s.opts.BadNetwork != nil && s.opts.BadNetwork()
	if !bad || wasBad {
		return bad
	}
	for _, c := range open {
		s.reset(c, "this node's network loses packets")
	}
	return true
}

func (s *Server) sweepOne(c *connection, now time.Time, framesWaiting, responsesOver bool) {
	why, counter := "", &s.counters.stalled
	switch {
	case c.responseStalled(now) || c.responseBlocks(now, framesWaiting, responsesOver):
		why = "the client does not read its responses"
	case c.frameStalled(now) && framesWaiting:
		why = "the client sends a request too slowly, and others wait for memory"
	case c.unauthenticated(now):
		why, counter = "the client has not authenticated in time", &s.counters.idle
	case c.distrusted(now):
		why, counter = "the authority of the client's certificate was removed", &s.counters.revoked
	case c.revoked():
		c.endIfRevoked()
		return
	case c.idle(now):
		why, counter = "idle", &s.counters.idle
	default:
		return
	}
	s.disconnect(c, why, counter)
}

// reset disconnects a client with a TCP reset, so that it retries at another node. After an orderly
// close before the first response, franz-go assumes that SASL is missing, and fails its records.
func (s *Server) reset(c *connection, why string) {
	if tcp, ok := c.socket.(interface{ SetLinger(seconds int) error }); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is closed already
	}
	s.disconnect(c, why, &s.counters.stalled)
}

// disconnect closes and counts a connection.
func (s *Server) disconnect(c *connection, why string, counter *atomic.Int64) {
	if c.sweep.closed { // a closed connection stays in the list until its sendfile call returns
		return
	}
	c.sweep.closed = true
	counter.Add(1)
	level := slog.LevelInfo
	if counter == &s.counters.idle {
		level = slog.LevelDebug
	}
	s.opts.Logger.Log(s.ctx, level, "connection closed: "+why, "remote", c.api.Remote, "listener", c.api.Listener)
	// Closing waits for a sendfile call in progress, which may wait for a slow disk.
	s.goroutines.Go(c.abort)
}

// waiting reports whether the oldest unfinished request is the same as at the previous sweep. A
// call of the disk cannot be interrupted, so only closing the connection tells its client to look
// for another leader.
func (c *connection) waiting() bool {
	before := c.sweep.pending
	c.sweep.pending = 0
	if done := c.done.Load(); done < c.read.Load() {
		c.sweep.pending = done + 1
	}
	return before != 0 && before == c.sweep.pending
}

// silent reports whether a client has sent no request within the handshake timeout.
func (c *connection) silent(now time.Time) bool {
	return c.read.Load() == 0 && now.Sub(c.opened) >= c.server.opts.Limits.Handshake
}

// unauthenticated reports whether the client of a listener with SASL has not authenticated within
// the handshake timeout.
func (c *connection) unauthenticated(now time.Time) bool {
	limit := c.server.opts.Limits.Handshake + time.Duration(c.heldFor.Load())
	return c.session != nil && !c.authenticated.Load() && now.Sub(c.opened) >= limit
}

// revoked reports whether the client's credential was already gone at the previous sweep. The delay
// leaves time for the response to a client that has removed the credential itself.
func (c *connection) revoked() bool {
	before := c.sweep.revoked
	c.sweep.revoked = c.session != nil && c.session.Revoked() != nil
	return before && c.sweep.revoked
}

func (c *connection) idle(now time.Time) bool {
	st := &c.sweep
	done := c.done.Load()
	activity := c.reader.BytesRead() + c.written.Load() + done
	if activity != st.activity || st.activeAt.IsZero() || done != c.read.Load() {
		st.activity, st.activeAt = activity, now
		return false
	}
	limit := c.api.IdleLimit(c.server.opts.Limits.Idle)
	return limit > 0 && now.Sub(st.activeAt) >= limit
}

func (c *connection) responseStalled(now time.Time) bool {
	st := &c.sweep
	written := c.written.Load()
	if !c.writing.Load() || written != st.written || st.writtenAt.IsZero() {
		st.written, st.writtenAt = written, now
		return false
	}
	limit := c.server.opts.Limits.WriteStall
	return limit >= 0 && now.Sub(st.writtenAt) >= limit
}

// responseBlocks reports whether the client reads its responses too slowly while other requests
// wait for memory that these responses, or the requests queued behind them, occupy.
func (c *connection) responseBlocks(now time.Time, framesWaiting, responsesOver bool) bool {
	st := &c.sweep
	withResponses := responsesOver && c.copied.Load() > 0
	withRequests := framesWaiting && c.read.Load() > c.done.Load()+1
	occupies := withResponses || withRequests || c.outLane.Load().awaitsReaders()
	written := c.written.Load()
	if !occupies || !c.writing.Load() || st.blockedAt.IsZero() {
		st.blocked, st.blockedAt = written, time.Time{}
		if occupies && c.writing.Load() {
			st.blockedAt = now
		}
		return false
	}
	if now.Sub(st.blockedAt) < responseGrace {
		return false
	}
	if written-st.blocked < responsePace {
		return true
	}
	st.blocked, st.blockedAt = written, now
	return false
}

func (c *connection) frameStalled(now time.Time) bool {
	st := &c.sweep
	size, arrived := c.reader.Partial()
	request := c.read.Load() + 1
	if size == 0 {
		st.request = 0
		return false
	}
	if request != st.request {
		st.request, st.requestAt, st.requestBase = request, now, arrived
		return false
	}
	elapsed := now.Sub(st.requestAt)
	pace := float64(arrived-st.requestBase) / elapsed.Seconds()
	return elapsed >= frameGrace && pace*frameEnd.Seconds() < float64(size-arrived)
}
