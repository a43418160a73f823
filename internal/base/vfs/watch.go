package vfs

import (
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
)

// Progress says how well a disk works.
type Progress struct {
	// Stall is how long the oldest unfinished call is overdue; 0 if there is none.
	Stall time.Duration
	// Latency is the mean duration of the slowest kind of call (read, write, sync or other) in the
	// last few seconds; 0 if nothing was synced.
	Latency time.Duration
	// BytesPerSecond is the rate of reads and writes in the same time, without reads that the page
	// cache has served. ReadBytesPerSecond is the part of the reads.
	BytesPerSecond     int64
	ReadBytesPerSecond int64
}

const (
	// windowSeconds is the time that Progress.Latency covers.
	windowSeconds = 4
	// callsMin is the least divisor of a mean, so that one rare call does not speak for the disk.
	callsMin = 4
	// A read that takes less than cachedReadMax has not waited for a busy disk.
	cachedReadMax = time.Millisecond
)

// callKind separates calls whose durations differ on a healthy disk, so that many writes to the
// page cache do not hide a few slow syncs.
type callKind int

const (
	readCall callKind = iota
	writeCall
	syncCall
	otherCall
	callKinds
)

// Watch times the calls of a file system. A disk can hang in any call: a frozen file system blocks
// writes, and a lost network volume also blocks opens and reads.
type Watch struct {
	clock clock.Clock
	base  time.Time

	mu struct {
		sync.Mutex
		due     []time.Duration // for each running call, the time since base from which it is overdue
		seconds [windowSeconds + 1]second
	}
}

// second adds up the calls that ended in one second.
type second struct {
	number int64 // seconds since Watch.base
	calls  [callKinds]int64
	took   [callKinds]time.Duration
	bytes  [callKinds]int64
}

// call is a running call.
type call struct {
	kind       callKind
	bytes      int
	began, due time.Duration
}

// NewWatch returns a Watch that has seen no calls.
func NewWatch(c clock.Clock) *Watch { return &Watch{clock: c, base: c.Now()} }

func (w *Watch) now() time.Duration { return max(0, w.clock.Now().Sub(w.base)) }

// begin records a call that may take the time allowed before it counts as stalled.
func (w *Watch) begin(kind callKind, bytes int, allowed time.Duration) call {
	now := w.now()
	c := call{kind: kind, bytes: bytes, began: now, due: now + allowed}
	w.mu.Lock()
	w.mu.due = append(w.mu.due, c.due)
	w.mu.Unlock()
	return c
}

func (w *Watch) end(c call) {
	now := w.now()
	number := int64(now / time.Second)
	w.mu.Lock()
	defer w.mu.Unlock()
	last := len(w.mu.due) - 1
	w.mu.due[slices.Index(w.mu.due, c.due)] = w.mu.due[last]
	w.mu.due = w.mu.due[:last]

	s := &w.mu.seconds[number%int64(len(w.mu.seconds))]
	if s.number < number {
		*s = second{number: number}
	}
	s.calls[c.kind]++
	s.took[c.kind] += now - c.began
	if c.kind != readCall || now-c.began >= cachedReadMax {
		s.bytes[c.kind] += int64(c.bytes)
	}
}

// Progress returns the disk's state. It does not call the disk.
func (w *Watch) Progress() Progress {
	now := w.now()
	w.mu.Lock()
	defer w.mu.Unlock()
	var p Progress
	for _, due := range w.mu.due {
		p.Stall = max(p.Stall, now-due)
	}
	var sum second
	for _, s := range w.mu.seconds {
		if s.number < int64(now/time.Second)-windowSeconds {
			continue
		}
		for kind := range callKinds {
			sum.bytes[kind] += s.bytes[kind]
			sum.calls[kind] += s.calls[kind]
			sum.took[kind] += s.took[kind]
		}
	}
	if sum.calls[syncCall] == 0 { // the other calls may not have reached the disk
		return p
	}
	for kind, calls := range sum.calls {
		mean := sum.took[kind] / time.Duration(max(calls, callsMin))
		p.Latency = max(p.Latency, mean, time.Nanosecond)
	}
	window := windowSeconds*time.Second + now%time.Second
	p.BytesPerSecond = int64(float64(sum.bytes[readCall]+sum.bytes[writeCall]) / window.Seconds())
	p.ReadBytesPerSecond = int64(float64(sum.bytes[readCall]) / window.Seconds())
	return p
}
