package replication

import (
	"errors"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// inbound is the follower's side of one connection, with the partitions that follow over it. While
// the inbound has partitions, one goroutine dials and writes (Follows, acks) and another one reads.
// The fields after work are guarded by source.mu, except where noted.
type inbound struct {
	s    *Streams
	src  *source
	kind peer.Kind
	work *sync.Cond // the writer waits here

	partitions map[kafka.TopicPartition]*following
	sessions   map[sessionID]*following // the sessions on this connection
	follows    []*following             // Follows to write, in order
	acks       []*following             // partitions whose durable end has to be acknowledged
	stops      []sessionID              // sessions that have ended

	writing    bool // a goroutine is writing to the connection: the writer, or the reader after a commit
	woken      int  // how often the writer woke up; for tests
	committing bool // the reader runs a group commit and will write the acks

	unsynced      partition // a partition with appends that need a Commit, or nil; used only by the reader
	unsyncedBytes int       // bytes of the appends that need a Commit; used only by the reader
	active        bool      // a frame has arrived on this connection; used only by the reader
	committed     writing   // the frames that the reader writes after a commit; used only by the reader

	invited   bool // a partition waits for this lane: dial, although there are none yet
	running   bool // the inbound's goroutine is running
	conn      Conn // nil while disconnected
	broken    bool // conn has ended
	reachable bool // the broker has just become reachable: dial immediately
	closed    bool
	expired   bool        // the inbound has had no partitions for Limits.Linger
	timer     clock.Timer // measures Limits.Linger; nil unless running
}

// runLocked starts the inbound's goroutine, if necessary.
func (in *inbound) runLocked() {
	if in.running || in.closed {
		return
	}
	in.running = in.s.begin(in.run)
}

// queueFollowLocked does nothing if a Follow comes anyway: a new connection sends them for all its
// partitions, and so does the end of a repair or of a pause.
func (in *inbound) queueFollowLocked(f *following) {
	if f.followQueued || in.conn == nil || f.repairing || f.retry != nil {
		return
	}
	f.followQueued = true
	in.follows = append(in.follows, f)
	in.work.Signal()
}

func (in *inbound) queueAckLocked(f *following) {
	if f.ackQueued {
		return
	}
	f.ackQueued = true
	in.acks = append(in.acks, f)
	if len(in.acks) == 1 && !in.committing {
		in.work.Signal()
	}
}

// leaveLocked removes a partition that moves to the other inbound. Its pending ack is dropped,
// because the Follow on the other inbound includes an ack.
func (in *inbound) leaveLocked(f *following) {
	delete(in.partitions, f.id)
	if f.ackQueued {
		f.ackQueued = false
		in.acks = slices.DeleteFunc(in.acks, func(g *following) bool { return g == f })
	}
	if f.followQueued { // otherwise the other inbound would take it for queued there
		f.followQueued = false
		in.follows = slices.DeleteFunc(in.follows, func(g *following) bool { return g == f })
	}
}

// closeLocked ends the inbound. The caller closes the returned connection.
func (in *inbound) closeLocked() Conn {
	in.closed = true
	in.work.Broadcast()
	if in.timer != nil {
		in.timer.Stop()
	}
	return in.conn
}

// run dials while there are partitions.
func (in *inbound) run() {
	failures := 0
	for in.wanted() {
		c, err := in.s.dial(in.s.ctx, in.src.leader, in.kind)
		if err != nil {
			if failures == 0 {
				in.s.log.Info("cannot connect to the leader of followed partitions; retrying", "broker", in.src.leader, "kind", in.kind, "error", err)
			}
			in.pause(in.s.backoff(failures))
			failures++
			continue
		}
		in.s.stats.connects.Add(1)
		if in.kind.Relayed() {
			c = in.s.relay.Receive(c)
		}
		if in.use(c) {
			failures = 0
			continue
		}
		in.pause(in.s.backoff(failures)) // the broker accepts connections and closes them, for example while it stops
		failures++
	}
}

// wanted reports whether a partition needs the connection; if not, its goroutine has to end.
func (in *inbound) wanted() bool {
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	in.running = !in.closed && (len(in.partitions) > 0 || in.invited)
	in.invited = false
	return in.running
}

// pause waits before the next attempt to dial, or until the broker is reachable.
func (in *inbound) pause(d time.Duration) {
	over := false
	t := in.s.clock.AfterFunc(d, func() {
		in.src.mu.Lock()
		defer in.src.mu.Unlock()
		over = true
		in.work.Broadcast()
	})
	defer t.Stop()
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	for !over && !in.closed && !in.reachable {
		in.work.Wait()
	}
	in.reachable = false
}

// use replicates over a new connection until the connection ends or is idle. It returns false if
// the connection failed before a frame arrived.
func (in *inbound) use(c Conn) bool {
	in.src.mu.Lock()
	if in.closed {
		in.src.mu.Unlock()
		_ = c.Close()
		return true
	}
	in.conn, in.broken, in.expired, in.writing, in.active = c, false, false, false, false
	in.sessions, in.invited = map[sessionID]*following{}, false
	for _, f := range in.partitions {
		in.queueFollowLocked(f)
	}
	in.src.mu.Unlock()

	read := make(chan error, 1)
	go func() { read <- in.receive(c) }()
	err := in.write(c)
	_ = c.Close()
	if e := <-read; err == nil {
		err = e
	}
	in.src.mu.Lock()
	idle := len(in.partitions) == 0
	closed := in.closed
	for _, f := range in.sessions {
		f.session = 0
	}
	for _, f := range in.follows {
		f.followQueued = false
	}
	for _, f := range in.acks {
		f.ackQueued = false
	}
	clear(in.follows)
	clear(in.acks)
	in.conn, in.sessions, in.follows, in.acks, in.stops = nil, nil, in.follows[:0], in.acks[:0], in.stops[:0]
	if in.kind != in.kind.Purpose() { // an additional lane
		for _, f := range in.partitions {
			in.src.placeLocked(f, peer.Hot)
		}
	}
	in.src.mu.Unlock()
	if !idle && !closed {
		in.s.log.Info("connection to the leader of followed partitions ended; reconnecting", "broker", in.src.leader, "kind", in.kind, "error", err)
	}
	return in.active || idle
}

// writing holds the frames that the writer has taken from the inbound's queues for one write.
type writing struct {
	follows []*following
	acks    []*following
	stops   []sessionID
}

// write writes Follows and acks until the connection ends or is idle.
func (in *inbound) write(c Conn) error {
	var w writing
	for again := false; in.take(&w, again); again = true {
		for _, id := range w.stops {
			c.EndFrame(appendStop(c.BeginFrame(frameStop), id))
		}
		for _, f := range w.follows {
			in.writeFollow(c, f)
		}
		in.writeAcks(c, w.acks)
		if c.Buffered() == 0 {
			continue
		}
		if err := c.Flush(); err != nil {
			return err
		}
	}
	return nil
}

// take waits until there is something to write. again is false in the first call, and true in later
// calls, when the writer has finished its previous write. It returns false once the connection has
// ended.
func (in *inbound) take(w *writing, again bool) bool {
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	if again {
		in.writing = false
	}
	for ; ; in.sleep() {
		if in.broken || in.closed {
			return false
		}
		if in.writing { // the reader is writing, and signals if there is more to do
			continue
		}
		if len(in.follows)+len(in.acks)+len(in.stops) > 0 {
			break
		}
		if len(in.partitions) == 0 {
			if in.expired {
				return false
			}
			in.armLocked()
		}
	}
	in.writing = true
	w.follows, in.follows = in.follows, w.follows[:0]
	w.stops, in.stops = in.stops, w.stops[:0]
	for _, f := range w.follows {
		f.followQueued = false
	}
	in.takeAcksLocked(w)
	return true
}

// sleep lets the writer wait for a signal.
func (in *inbound) sleep() {
	in.work.Wait()
	in.woken++
}

func (in *inbound) takeAcksLocked(w *writing) {
	w.acks, in.acks = in.acks, w.acks[:0]
	for _, f := range w.acks {
		f.ackQueued = false
	}
}

// armLocked starts the timer that closes the connection after Limits.Linger without partitions.
func (in *inbound) armLocked() {
	if in.timer != nil {
		return
	}
	in.timer = in.s.clock.AfterFunc(in.s.o.Limits.Linger, func() {
		in.src.mu.Lock()
		defer in.src.mu.Unlock()
		in.timer = nil
		if len(in.partitions) == 0 {
			in.expired = true
			in.work.Signal()
		}
	})
}

// writeFollow starts a session at the partition's log end, and acknowledges what is durable.
func (in *inbound) writeFollow(c Conn, f *following) {
	at, err := f.p.FollowPosition(f.epoch)
	in.src.mu.Lock()
	if f.gone || f.inbound != in || f.session != 0 || f.repairing {
		in.src.mu.Unlock()
		return
	}
	if err != nil && !notFollowing(err) { // the disk failed
		in.src.retryLaterLocked(f)
		in.src.mu.Unlock()
		return
	}
	// The partition now follows in another epoch, or not at all. Streams is told of that change
	// separately.
	if err != nil {
		in.src.mu.Unlock()
		in.s.forget(f)
		return
	}
	id := sessionID(in.s.session.Add(1))
	f.session = id
	in.sessions[id] = f
	in.src.mu.Unlock()
	c.EndFrame(follow{
		session: id, id: f.id, leaderEpoch: f.epoch, logEnd: at.LogEnd, lastEpoch: at.LastEpoch, brokerEpoch: in.s.o.BrokerEpoch(),
	}.appendTo(c.BeginFrame(frameFollow)))
	// Read the durable end only now: if the end moved after FollowPosition, Durable was called
	// without a session and had no effect.
	if durable, logStart, err := f.p.AckPosition(f.epoch); err == nil {
		c.EndFrame(ack{id, f.epoch, durable, logStart}.appendTo(c.BeginFrame(frameAck)))
	}
}

// writeAcks acknowledges the current durable ends in one frame.
func (in *inbound) writeAcks(c Conn, acks []*following) {
	if len(acks) == 0 {
		return
	}
	b := c.BeginFrame(frameAck)
	empty := len(b)
	for _, f := range acks {
		in.src.mu.Lock()
		id := f.session
		if f.inbound != in {
			id = 0
		}
		in.src.mu.Unlock()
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
	in.s.stats.acksSent.Add(1)
}

// repairs are truncations and resets. They wait for the disk, so they run on at most Limits.Repairs
// goroutines instead of the reader's.
type repairs struct {
	mu struct {
		sync.Mutex
		queue   []func()
		running int
	}
}

func (s *Streams) repair(do func()) {
	r := &s.repairs
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.queue = append(r.mu.queue, do)
	if r.mu.running < s.o.Limits.Repairs && s.begin(s.runRepairs) {
		r.mu.running++
	}
}

func (s *Streams) runRepairs() {
	r := &s.repairs
	for {
		r.mu.Lock()
		if len(r.mu.queue) == 0 || s.ctx.Err() != nil {
			r.mu.running--
			r.mu.Unlock()
			return
		}
		do := r.mu.queue[0]
		r.mu.queue[0] = nil
		r.mu.queue = r.mu.queue[1:]
		r.mu.Unlock()
		do()
	}
}

// repair ends a session, changes the partition's log and follows again.
func (in *inbound) repair(id sessionID, epoch kafka.LeaderEpoch, change func(*following) error) {
	in.src.mu.Lock()
	f := in.findLocked(id, epoch)
	if f == nil {
		in.src.mu.Unlock()
		return
	}
	in.src.dropLocked(f, false)
	f.repairing = true
	in.src.mu.Unlock()
	in.s.repair(func() {
		err := in.changed(f, change)
		in.src.mu.Lock()
		defer in.src.mu.Unlock()
		f.repairing = false
		if f.gone || in.src.mu.closed {
			return
		}
		if errors.Is(err, errStillRefused) {
			in.src.retryLaterLocked(f)
			return
		}
		if err != nil {
			if suppressed, ok := in.s.repairLog.Allow(kafka.CodeOf(err), in.s.clock.Now()); ok {
				in.s.log.Warn("cannot truncate or reset a log as requested by its leader; retrying", "partition", f.id, "topic", f.p.Topic(),
					"leader", in.src.leader, "leaderEpoch", f.epoch, "error", err, "suppressed", suppressed)
			}
			in.src.retryLaterLocked(f)
			return
		}
		f.inbound.queueFollowLocked(f)
	})
}

// errUnchanged means that a truncation or reset had no effect. It prevents an endless loop:
// following again from the same position would get the same answer.
var errUnchanged = errors.New("log unchanged: the leader and this replica disagree about the start of their leader epochs")

// changed runs change and checks that it had an effect.
func (in *inbound) changed(f *following, change func(*following) error) error {
	before, err := f.p.FollowPosition(f.epoch)
	if err != nil {
		return err
	}
	if err := change(f); err != nil {
		return err
	}
	after, err := f.p.FollowPosition(f.epoch)
	if err == nil && after.LogEnd == before.LogEnd && after.LastEpoch == before.LastEpoch {
		return errUnchanged
	}
	return err
}
