package coordinator

import (
	"errors"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
)

// appendsInFlightMax is the maximum number of appended batches that wait for their commit.
// Operations that arrive meanwhile share the next batch, so that a slow disk leads to large
// batches. With a maximum of one, each operation would wait for two syncs.
const appendsInFlightMax = 4

// serve runs operations until the log fails or the shard is stopped.
func (s *shard[M]) serve(m M) error {
	unwatch := s.log.Watch(s.wake)
	defer unwatch()
	for {
		if err := s.ctx.Err(); err != nil {
			return err
		}
		if len(s.unloadedWork) > 0 {
			return errInterrupted
		}
		offsets, err := s.log.Offsets()
		if err != nil {
			return err
		}
		s.settle(offsets.HighWatermark)
		s.extendTimers()
		s.runTimers(m)
		s.runQueue(m)
		if len(s.flight) < appendsInFlightMax && len(s.open.written) > 0 && !s.refused.again.After(s.rt.opts.Clock.Now()) {
			if err := s.flush(); err != nil {
				return err
			}
			continue // the high watermark may have advanced already
		}
		s.arm()
		<-s.wake
	}
}

// pauseMin is the shortest pause that extends timers. Timers are extended by the pause plus
// pauseMin, to leave time for the requests that arrived during the pause.
const pauseMin = time.Second

// extendTimers extends all timers by the time in which no operations could run, because the open
// batch was full and nothing was committed, or because the process was suspended. Heartbeats could
// not arrive during that time.
//
// For example, commits stall for 50 s while sessions last 45 s. Without the extension, all members
// would be removed when the stall ends, although their heartbeats are waiting in the queue.
func (s *shard[M]) extendTimers() {
	now := s.rt.opts.Clock.Now()
	since := s.blocked
	if since.IsZero() {
		since = s.armed // the loop should have run by then
	}
	switch {
	case s.full():
		if s.blocked.IsZero() {
			s.blocked = now
		}
		return
	case !since.IsZero() && now.Sub(since) >= pauseMin:
		s.timers.delay(now.Sub(since) + pauseMin)
		s.armed = time.Time{}
	}
	s.blocked = time.Time{}
}

// full reports whether the open batch takes no more operations.
func (s *shard[M]) full() bool { return s.open.bytes >= s.rt.opts.BatchBytes() }

// runQueue runs queued operations until the open batch is full.
func (s *shard[M]) runQueue(m M) {
	if s.full() {
		return
	}
	s.mu.Lock()
	queue := s.mu.queue
	s.mu.queue = s.spare
	s.mu.pending += len(queue)
	s.mu.Unlock()
	done := 0
	for done < len(queue) && !s.full() {
		s.perform(m, queue[done])
		done++
	}
	if rest := queue[done:]; len(rest) > 0 {
		s.mu.Lock()
		s.mu.pending -= len(rest)
		s.mu.queue = append(append(make([]operation[M], 0, len(rest)+len(s.mu.queue)), rest...), s.mu.queue...)
		s.mu.Unlock()
		s.spare = nil
		return
	}
	clear(queue)
	s.spare = queue[:0]
}

func (s *shard[M]) runTimers(m M) {
	for now := s.rt.opts.Clock.Now(); !s.full(); {
		op := s.timers.Due(now)
		if op == nil {
			return
		}
		s.mu.Lock()
		s.mu.pending++
		s.mu.Unlock()
		s.perform(m, operation[M]{run: func(_ M, tx *Tx) { op(tx) }})
	}
}

// perform runs one operation. Its answers wait for the commit of the newest records that it can
// have read.
func (s *shard[M]) perform(m M, op operation[M]) {
	tx := Tx{Now: s.rt.opts.Clock.Now(), Partition: s.partition, Epoch: s.epoch, First: s.end + s.open.records, timers: s.timers}
	tx.clock = s.rt.opts.Clock
	tx.correction = wall.Correction(tx.clock)
	op.run(m, &tx)
	if performed := s.rt.opts.Performed; performed != nil {
		performed(m, tx.out.records, tx.stamp())
	}
	writes := len(tx.out.records) > 0 || tx.out.marker != nil
	switch {
	case writes || len(s.open.written) > 0:
		if writes {
			s.open.written = append(s.open.written, tx.out)
			s.open.records += kafka.Offset(max(len(tx.out.records), 1)) // a marker counts as one record
			for _, r := range tx.out.records {
				s.open.bytes += recordBytes(r)
			}
		}
		s.open.park(&tx)
		return
	case len(s.flight) > 0:
		s.flight[len(s.flight)-1].park(&tx)
		return
	}
	for _, f := range tx.committed { // all records are committed, so the hooks can run now
		f()
	}
	if !s.log.LeaseValid() {
		s.expire(&batch{answers: tx.answers, ops: 1}, kafka.ErrNotCoordinator.With(
			"the lease of this node has expired, another broker may lead partition %d of %s", s.partition, s.rt.opts.Topic))
		return
	}
	s.deliver(tx.answers, 1)
}

// park makes an operation's answers and OnCommit hooks wait for the commit of the batch.
func (b *batch) park(tx *Tx) {
	b.answers = append(b.answers, tx.answers...)
	b.hooks = append(b.hooks, tx.committed...)
	b.ops++
}

func (s *shard[M]) deliver(answers []settler, ops int) {
	for _, a := range answers {
		a.settle()
	}
	s.mu.Lock()
	s.mu.pending = max(0, s.mu.pending-ops)
	s.mu.Unlock()
}

// flush appends the open batch. If too few replicas are in sync, the batch stays open for a retry.
func (s *shard[M]) flush() error {
	b := s.open
	s.open = batch{}
	s.flight = append(s.flight, b) // before the append, so that unload fails these answers, too
	now := s.rt.opts.Clock.Now()
	var err error
	if s.buf, err = encodeBatches(s.buf[:0], s.builder, b.written, wall.Now(s.rt.opts.Clock).UnixMilli(), s.rt.opts.BatchBytes(), s.rt.opts.BatchMax()); err != nil {
		return err
	}
	end, err := s.log.Append(s.buf)
	if errors.Is(err, kafka.ErrNotEnoughReplicas) && s.scheduleRetry(now) {
		s.flight, s.open = s.flight[:len(s.flight)-1], b
		return nil
	}
	if err != nil {
		return err
	}
	s.refused = refusal{}
	if cap(s.buf) > 4*BatchBytesMax {
		s.buf, s.builder = nil, record.NewBuilder()
	}
	s.assertAppended(&b, end)
	last := &s.flight[len(s.flight)-1]
	last.written, last.end, last.deadline = nil, end, now.Add(s.rt.opts.CommitTimeout())
	s.end = end
	return nil
}

// refusal describes appends that failed because too few replicas were in sync. Nothing was
// appended, so the machine's state is still valid and the open batch can be retried. The refusal is
// zero after a successful append.
type refusal struct {
	again   time.Time // time of the next attempt
	retries int       // retries scheduled so far
	until   time.Time // deadline for all attempts
}

// The pauses between attempts to append while too few replicas are in sync. They are short, because
// the in-sync set usually recovers within milliseconds.
const retryMin, retryMax = 5 * time.Millisecond, 80 * time.Millisecond

// scheduleRetry sets the time of the next attempt to append the open batch. It returns false after
// the commit timeout.
func (s *shard[M]) scheduleRetry(now time.Time) bool {
	r := &s.refused
	if r.retries == 0 {
		r.until = now.Add(s.rt.opts.CommitTimeout())
	}
	r.again = now.Add(pace.Backoff(retryMin, retryMax, r.retries))
	r.retries++
	return r.until.After(now)
}

// settle delivers the answers of committed batches. After the commit timeout it fails all waiting
// answers, since the result of their operations is unknown.
func (s *shard[M]) settle(highWatermark kafka.Offset) {
	for len(s.flight) > 0 && s.flight[0].end <= highWatermark {
		s.deliver(s.flight[0].answers, s.flight[0].ops)
		for _, f := range s.flight[0].hooks {
			f()
		}
		s.flight[0] = batch{}
		s.flight = s.flight[1:]
	}
	if len(s.flight) == 0 {
		s.flight = nil
		return
	}
	if now := s.rt.opts.Clock.Now(); !s.flight[0].deadline.After(now) {
		err := kafka.ErrCoordinatorNotAvailable.With("partition %d of %s: commit timed out", s.partition, s.rt.opts.Topic)
		for i := range s.flight {
			s.expire(&s.flight[i], err)
		}
		s.expire(&s.open, err)
		if s.full() {
			s.refuseQueue(err)
		}
		s.flight[0].deadline = now.Add(s.rt.opts.CommitTimeout())
	}
}

// refuseQueue fails all queued operations except notifications.
func (s *shard[M]) refuseQueue(err error) {
	queue := s.takeQueue()
	for _, op := range queue {
		if !op.notification {
			op.fail(err)
		}
	}
	queue = slices.DeleteFunc(queue, func(op operation[M]) bool { return !op.notification })
	s.mu.Lock()
	s.mu.queue = append(queue, s.mu.queue...)
	s.mu.Unlock()
}

// takeQueue empties the queue.
func (s *shard[M]) takeQueue() []operation[M] {
	s.mu.Lock()
	defer s.mu.Unlock()
	queue := s.mu.queue
	s.mu.queue = nil
	return queue
}

func (s *shard[M]) expire(b *batch, err error) {
	for _, a := range b.answers {
		a.fail(err)
	}
	s.deliver(nil, b.ops)
	b.answers, b.ops = nil, 0
}

// arm sets the alarm to the next timer or deadline.
func (s *shard[M]) arm() {
	next, ok := s.timers.Next()
	// A full batch blocks timers, so a due timer would wake the loop again and again.
	ok = ok && !s.full()
	if len(s.flight) > 0 && (!ok || s.flight[0].deadline.Before(next)) {
		next, ok = s.flight[0].deadline, true
	}
	if again := s.refused.again; !again.IsZero() && (!ok || again.Before(next)) {
		next, ok = again, true
	}
	if !ok {
		s.armed = time.Time{}
		return
	}
	now := s.rt.opts.Clock.Now()
	if s.armed.After(now) && !s.armed.After(next) {
		// An alarm that fires early is simply set again, which is cheaper than a reset on every
		// heartbeat.
		return
	}
	s.armed = next
	d := max(next.Sub(now), 0)
	if s.alarm == nil {
		s.alarm = s.rt.opts.Clock.AfterFunc(d, s.signal)
	} else {
		s.alarm.Reset(d)
	}
}
