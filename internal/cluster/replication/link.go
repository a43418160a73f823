package replication

import (
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// link is the follower's side of one connection, with the partitions that follow over it. While the
// link has partitions, one goroutine dials and writes (Follows, acks) and another one reads.
// Everything below work is guarded by source.mu, except where noted.
type link struct {
	s    *Streams
	src  *source
	kind peer.Kind
	work *sync.Cond // the writer waits here

	partitions map[kafka.TopicPartition]*following
	sessions   map[sessionID]*following // on this connection
	follows    []*following             // Follows to write, in order
	acks       []*following             // partitions whose durable end has to be acknowledged
	stops      []sessionID              // sessions that have ended

	writing    bool // a goroutine is writing: the writer, or the reader after a commit
	woken      int  // how often the writer woke up; for tests
	committing bool // the reader runs a group commit and will write the acks

	unsynced      partition // used by the reader: has appends that need a Commit; nil if there are none
	unsyncedBytes int       // used by the reader: bytes of these appends
	active        bool      // used by the reader: a frame arrived
	committed     writing   // used by the reader

	running   bool // the goroutine is running
	conn      conn // nil while disconnected
	broken    bool // conn has ended
	reachable bool // the broker has just become reachable: dial immediately
	closed    bool
	expired   bool        // there were no partitions for Limits.Linger
	timer     clock.Timer // for Limits.Linger; nil unless running
}

// runLocked starts the link's goroutine, if necessary.
func (l *link) runLocked() {
	if l.running || l.closed {
		return
	}
	l.running = l.s.begin(l.run)
}

func (l *link) queueFollowLocked(f *following) {
	if f.followQueued || l.conn == nil { // a new connection starts with all partitions
		return
	}
	f.followQueued = true
	l.follows = append(l.follows, f)
	l.work.Signal()
}

func (l *link) queueAckLocked(f *following) {
	if f.ackQueued {
		return
	}
	f.ackQueued = true
	l.acks = append(l.acks, f)
	if len(l.acks) == 1 && !l.committing {
		l.work.Signal()
	}
}

// leaveLocked removes a partition that moves to the other link. Its pending ack is dropped, because
// the Follow on the other link includes an ack.
func (l *link) leaveLocked(f *following) {
	delete(l.partitions, f.id)
	if f.ackQueued {
		f.ackQueued = false
		l.acks = slices.DeleteFunc(l.acks, func(g *following) bool { return g == f })
	}
}

// closeLocked ends the link. The caller closes the returned connection.
func (l *link) closeLocked() conn {
	l.closed = true
	l.work.Broadcast()
	if l.timer != nil {
		l.timer.Stop()
	}
	return l.conn
}

// run dials while there are partitions.
func (l *link) run() {
	failures := 0
	for l.wanted() {
		c, err := l.s.dial(l.s.ctx, l.src.leader, l.kind)
		if err != nil {
			if failures == 0 {
				l.s.log.Info("cannot connect to the leader of followed partitions; retrying", "broker", l.src.leader, "kind", l.kind, "error", err)
			}
			l.pause(l.s.backoff(failures))
			failures++
			continue
		}
		l.s.stats.connects.Add(1)
		if l.use(c) {
			failures = 0
			continue
		}
		l.pause(l.s.backoff(failures)) // the broker accepts connections and closes them, for example while it stops
		failures++
	}
}

// wanted reports whether the link has partitions; if not, its goroutine has to end.
func (l *link) wanted() bool {
	l.src.mu.Lock()
	defer l.src.mu.Unlock()
	l.running = !l.closed && len(l.partitions) > 0
	return l.running
}

// pause waits before the next attempt to dial, or until the broker is reachable.
func (l *link) pause(d time.Duration) {
	over := false
	t := l.s.clock.AfterFunc(d, func() {
		l.src.mu.Lock()
		defer l.src.mu.Unlock()
		over = true
		l.work.Broadcast()
	})
	defer t.Stop()
	l.src.mu.Lock()
	defer l.src.mu.Unlock()
	for !over && !l.closed && !l.reachable {
		l.work.Wait()
	}
	l.reachable = false
}

// use replicates over a new connection until the connection ends or is idle. It returns false if
// the connection failed before a frame arrived.
func (l *link) use(c conn) bool {
	l.src.mu.Lock()
	if l.closed {
		l.src.mu.Unlock()
		_ = c.Close()
		return true
	}
	l.conn, l.broken, l.expired, l.writing, l.active = c, false, false, false, false
	l.sessions = map[sessionID]*following{}
	for _, f := range l.partitions {
		if !f.repairing && f.retry == nil {
			l.queueFollowLocked(f)
		}
	}
	l.src.mu.Unlock()

	read := make(chan error, 1)
	go func() { read <- l.receive(c) }()
	err := l.write(c)
	_ = c.Close()
	if e := <-read; err == nil {
		err = e
	}
	l.src.mu.Lock()
	idle := len(l.partitions) == 0
	closed := l.closed
	for _, f := range l.sessions {
		f.session = 0
	}
	for _, f := range l.follows {
		f.followQueued = false
	}
	for _, f := range l.acks {
		f.ackQueued = false
	}
	clear(l.follows)
	clear(l.acks)
	l.conn, l.sessions, l.follows, l.acks, l.stops = nil, nil, l.follows[:0], l.acks[:0], l.stops[:0]
	l.src.mu.Unlock()
	if !idle && !closed {
		l.s.log.Info("connection to the leader of followed partitions ended; reconnecting", "broker", l.src.leader, "kind", l.kind, "error", err)
	}
	return l.active || idle
}

// writing holds the frames that the writer has taken from the link's queues for one write.
type writing struct {
	follows []*following
	acks    []*following
	stops   []sessionID
}

// write writes Follows and acks until the connection ends or is idle.
func (l *link) write(c conn) error {
	var w writing
	for again := false; l.take(&w, again); again = true {
		for _, id := range w.stops {
			c.EndFrame(appendStop(c.BeginFrame(frameStop), id))
		}
		for _, f := range w.follows {
			l.writeFollow(c, f)
		}
		l.writeAcks(c, w.acks)
		if c.Buffered() == 0 {
			continue
		}
		if err := c.Flush(); err != nil {
			return err
		}
	}
	return nil
}

// take waits for something to write. again is true from the second call on, when the writer has
// written the previous work. It returns false once the connection has ended.
func (l *link) take(w *writing, again bool) bool {
	l.src.mu.Lock()
	defer l.src.mu.Unlock()
	if again {
		l.writing = false
	}
	for ; ; l.sleep() {
		if l.broken || l.closed {
			return false
		}
		if l.writing { // the reader is writing, and signals if there is more to do
			continue
		}
		if len(l.follows)+len(l.acks)+len(l.stops) > 0 {
			break
		}
		if len(l.partitions) == 0 {
			if l.expired {
				return false
			}
			l.armLocked()
		}
	}
	l.writing = true
	w.follows, l.follows = l.follows, w.follows[:0]
	w.stops, l.stops = l.stops, w.stops[:0]
	for _, f := range w.follows {
		f.followQueued = false
	}
	l.takeAcksLocked(w)
	return true
}

// sleep lets the writer wait for a signal.
func (l *link) sleep() {
	l.work.Wait()
	l.woken++
}

func (l *link) takeAcksLocked(w *writing) {
	w.acks, l.acks = l.acks, w.acks[:0]
	for _, f := range w.acks {
		f.ackQueued = false
	}
}

// armLocked starts the timer that closes the connection after Limits.Linger without partitions.
func (l *link) armLocked() {
	if l.timer != nil {
		return
	}
	l.timer = l.s.clock.AfterFunc(l.s.o.Limits.Linger, func() {
		l.src.mu.Lock()
		defer l.src.mu.Unlock()
		l.timer = nil
		if len(l.partitions) == 0 {
			l.expired = true
			l.work.Signal()
		}
	})
}

// writeFollow starts a session at the partition's log end, and acknowledges what is durable.
func (l *link) writeFollow(c conn, f *following) {
	at, err := f.p.FollowPosition(f.epoch)
	l.src.mu.Lock()
	if f.gone || f.link != l || f.session != 0 || f.repairing {
		l.src.mu.Unlock()
		return
	}
	if err != nil && !notFollowing(err) { // the disk failed
		l.src.retryLaterLocked(f)
		l.src.mu.Unlock()
		return
	}
	// The partition follows in another epoch or not at all; that change is or will be reported.
	if err != nil {
		l.src.mu.Unlock()
		l.s.forget(f)
		return
	}
	id := sessionID(l.s.session.Add(1))
	f.session = id
	l.sessions[id] = f
	l.src.mu.Unlock()
	l.s.stats.follows.Add(1)
	c.EndFrame(follow{
		session: id, id: f.id, leaderEpoch: f.epoch, logEnd: at.LogEnd, lastEpoch: at.LastEpoch, brokerEpoch: l.s.o.BrokerEpoch(),
	}.appendTo(c.BeginFrame(frameFollow)))
	// Read the durable end only now: if the end moved after FollowPosition, Durable was called
	// without a session and had no effect.
	if durable, logStart, err := f.p.AckPosition(f.epoch); err == nil {
		c.EndFrame(ack{id, f.epoch, durable, logStart}.appendTo(c.BeginFrame(frameAck)))
	}
}

// writeAcks acknowledges the current durable ends in one frame.
func (l *link) writeAcks(c conn, acks []*following) {
	if len(acks) == 0 {
		return
	}
	b := c.BeginFrame(frameAck)
	empty := len(b)
	for _, f := range acks {
		l.src.mu.Lock()
		id := f.session
		if f.link != l {
			id = 0
		}
		l.src.mu.Unlock()
		if id == 0 {
			continue
		}
		durable, logStart, err := f.p.AckPosition(f.epoch)
		if err != nil { // the partition follows in another epoch
			continue
		}
		b = ack{id, f.epoch, durable, logStart}.appendTo(b)
	}
	clear(acks)
	if len(b) == empty {
		c.CancelFrame(b)
		return
	}
	c.EndFrame(b)
	l.s.stats.acksSent.Add(1)
}
