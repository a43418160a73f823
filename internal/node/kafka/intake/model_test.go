package intake

import (
	"container/heap"
	"math/rand/v2"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// The grid runs the real gate in a model of a node: a loop of events without goroutines, so that a
// cell takes milliseconds and always has the same result. This file has its time and its disks;
// model_clients_test.go has the connections.

// events is a clock that jumps from one event to the next.
type events struct {
	clock.Clock // only Now and AfterFunc are used
	now         time.Duration
	queue       eventQueue
	added       int
	poll        pollTimer
}

type event struct {
	at    time.Duration
	order int
	do    func()
}

type eventQueue []event

func (q eventQueue) Len() int      { return len(q) }
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(e any)   { *q = append(*q, e.(event)) }

func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].order < q[j].order
}

func (q *eventQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

func (e *events) Now() time.Time { return time.Unix(1e9, int64(e.now)) }

func (e *events) after(d time.Duration, do func()) {
	e.added++
	heap.Push(&e.queue, event{e.now + d, e.added, do})
}

// step runs the next event, and reports whether there was one before end.
func (e *events) step(end time.Duration) bool {
	if len(e.queue) == 0 || e.queue[0].at > end {
		return false
	}
	next := heap.Pop(&e.queue).(event)
	e.now = next.at
	next.do()
	return true
}

func (e *events) AfterFunc(d time.Duration, tick func()) clock.Timer {
	e.poll = pollTimer{events: e, tick: tick}
	e.poll.Reset(d)
	return &e.poll
}

// pollTimer is the gate's timer. It skips most of the quick polls that would find nothing new.
type pollTimer struct {
	clock.Timer // only Reset is used
	events      *events
	tick        func()
	quick       time.Duration // the delay that the gate has asked for, if it is below idlePoll
	version     int
}

func (t *pollTimer) Reset(d time.Duration) bool {
	t.quick = 0
	if d < idlePoll {
		t.quick = d
	}
	t.fireAfter(idlePoll)
	return true
}

// hurry is called when a sync has ended.
func (t *pollTimer) hurry() {
	if t.quick > 0 {
		t.fireAfter(t.quick)
		t.quick = 0
	}
}

func (t *pollTimer) fireAfter(d time.Duration) {
	t.version++
	version := t.version
	t.events.after(d, func() {
		if version == t.version {
			t.quick = 0
			t.tick()
		}
	})
}

// medium describes a disk over time.
type medium struct {
	rate  float64       // bytes per second
	flush time.Duration // the time of a sync without any bytes
	// From changeAt on, these replace the values above, unless they are 0.
	laterRate  float64
	laterFlush time.Duration
	backup     bool          // from changeAt on, most syncs wait for another program's file
	stall      time.Duration // the first sync after changeAt takes that much longer
}

const changeAt = 30 * time.Second

// syncer is a disk with group commit: a sync covers what was written before it began.
type syncer struct {
	medium
	node             *model
	random           *rand.Rand
	written, durable int64
	busy             bool
}

func (s *syncer) accept(bytes int64) {
	s.written += bytes
	if !s.busy {
		s.begin()
	}
}

func (s *syncer) begin() {
	if s.busy = true; s.node.gather > 0 {
		s.node.after(s.node.gather, s.sync)
	} else {
		s.sync()
	}
}

func (s *syncer) sync() {
	upTo := s.written
	s.node.after(s.duration(float64(upTo-s.durable)), func() {
		s.durable = upTo
		if s.busy = s.written > upTo; s.busy {
			s.begin()
		}
		s.node.synced()
	})
}

func (s *syncer) duration(bytes float64) time.Duration {
	seconds := bytes / s.rate
	if s.laterRate > 0 {
		before := min(seconds, max(0, (changeAt-s.node.now).Seconds()))
		seconds = before + (bytes-before*s.rate)/s.laterRate
	}
	transfer := time.Duration(seconds * 1e9)
	if s.node.now < changeAt {
		return transfer + s.flush
	}
	extra := s.stall
	s.stall = 0
	if s.backup && s.random.IntN(5) > 0 {
		extra += 3*time.Second + time.Duration(s.random.Int64N(3e9))
	}
	if s.laterFlush > 0 {
		return transfer + extra + s.laterFlush
	}
	return transfer + extra + s.flush
}

// modelPartition is a partition of a model. Its offsets are the bytes that the node has appended.
type modelPartition struct{ node *model }

func (p *modelPartition) Lacking(_ kafka.LeaderEpoch, end kafka.Offset, _ bool) (replicas Replicas) {
	if p.node.sync == syncBackground && end <= kafka.Offset(p.node.disks[0].written) {
		return 0
	}
	for i, d := range p.node.disks {
		if d.durable < int64(end) {
			replicas |= 1 << i
		}
	}
	return replicas
}
