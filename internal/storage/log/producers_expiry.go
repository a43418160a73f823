package log

import (
	"maps"
	"math"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
)

// ProducerBytes is the heap that one producer takes in one log, with its share of the map.
const ProducerBytes = 200

// Cutoff selects idle producers by the time of their last append, in milliseconds since 1970. It
// never selects one with an open transaction.
type Cutoff struct {
	Idempotent    int64        // the latest time for a producer without a transaction marker
	Transactional int64        // the latest time for the others
	Committed     kafka.Offset // the producer's last batch must be below this offset
}

func (c Cutoff) selects(p *producer) bool {
	switch {
	case p.txnFirst != kafka.NoOffset, p.count > 0 && p.batches[p.count-1].lastOffset >= c.Committed:
		return false
	case p.hasMarker():
		return p.lastAppend <= c.Transactional
	}
	return p.lastAppend <= c.Idempotent
}

func (p *producer) hasMarker() bool { return p.coordinatorEpoch >= 0 }

// unsaved describes how the producer state differs from its last snapshot.
//
// Batches do not record when they were appended, so opening a log gives the current time to every
// producer that has a batch after the snapshot. If such a producer has expired, only a new snapshot
// keeps it from coming back. A producer whose last append is in the snapshot needs none: it comes
// back with its true time, and expires again at once.
type unsaved struct {
	since   int64 // the time of the earliest append; 0 if there was none
	added   int
	removed int
	revives bool // opening the log would bring back a removed producer, or make one younger
}

func (u *unsaved) appended(millis int64) {
	if u.since == 0 || millis < u.since {
		u.since = millis
	}
}

func (s *producers) remove(id kafka.ProducerID) {
	p := s.byID[id]
	if p.hasMarker() {
		s.withMarker--
	}
	if s.unsaved.since != 0 && p.lastAppend >= s.unsaved.since {
		s.unsaved.revives = true
	}
	s.unsaved.removed++
	s.holes++
	delete(s.byID, id)
}

// expire removes the producers that c selects, and returns their number.
func (s *producers) expire(c Cutoff) int {
	before := len(s.byID)
	for id, p := range s.byID {
		if c.selects(p) {
			s.remove(id)
		}
	}
	s.shrink()
	return before - len(s.byID)
}

// everyProducer selects all producers without an open transaction.
var everyProducer = Cutoff{Idempotent: math.MaxInt64, Transactional: math.MaxInt64, Committed: math.MaxInt64}

// shrink rebuilds the map after many removals, because a Go map never returns memory.
func (s *producers) shrink() {
	if s.holes <= len(s.byID) {
		return
	}
	smaller := make(map[kafka.ProducerID]*producer, len(s.byID))
	maps.Copy(smaller, s.byID)
	s.byID = smaller
	s.holes = 0
}

// ExpireProducers removes the producers that c selects, and returns their number.
func (l *Log) ExpireProducers(c Cutoff) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.accountLocked()
	return l.mu.producers.expire(c)
}

// NoteRetry counts an attempt that stores nothing as a producer's activity. Suppose that a batch is
// stored, and then the partition lacks replicas for ten minutes. Its producer keeps retrying, and
// must not look idle once the batch is committed: after an eviction, it would be stored again.
func (l *Log) NoteRetry(id kafka.ProducerID) {
	now := wall.Now(l.o.Clock).UnixMilli()
	l.mu.Lock()
	defer l.mu.Unlock()
	if p := l.mu.producers.byID[id]; p != nil {
		p.lastAppend = now
	}
}

// LastAppends appends to times the time of the last append of each producer that c selects.
func (l *Log) LastAppends(times []int64, c Cutoff) []int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.mu.producers.byID {
		if c.selects(p) {
			times = append(times, p.lastAppend)
		}
	}
	return times
}

// HasProducer reports whether the log has state for a producer.
func (l *Log) HasProducer(id kafka.ProducerID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.producers.byID[id] != nil
}

// HasMarkers reports whether any producer with state in the log has a transaction marker.
func (l *Log) HasMarkers() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.producers.withMarker > 0
}

// accountLocked reports a change in the number of producers to the node's budget.
func (l *Log) accountLocked() {
	count := int64(len(l.mu.producers.byID))
	if l.mu.closed {
		count = 0
	}
	if change := count - l.mu.accounted; change != 0 {
		l.o.Producers.Add(change, change*ProducerBytes)
		l.mu.accounted = count
	}
}

// changesWorthSaving is the number of added and removed producers that justifies a snapshot's sync.
const changesWorthSaving = 16

// ProducersUnsaved reports whether SaveProducers is due: opening the log would revive producers, or
// read mostly expired ones. Before the log is closed, it is also due after many other changes,
// because otherwise regular restarts would keep producers young forever.
func (l *Log) ProducersUnsaved(closing bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	u := l.mu.producers.unsaved
	if closing {
		return u.revives || u.added+u.removed >= changesWorthSaving
	}
	return u.revives || u.removed >= max(changesWorthSaving, len(l.mu.producers.byID))
}

// SaveProducers is like Snapshot, but replaces an existing snapshot at the log's end. After an
// error, it leaves no new work for Sync, which must succeed on a full disk.
func (l *Log) SaveProducers() error {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	if err := l.writeSnapshots(); err != nil {
		return err
	}
	l.mu.Lock()
	if err := l.usableLocked(false); err != nil {
		l.mu.Unlock()
		return err
	}
	snapshot := l.encodeSnapshotLocked()
	l.mu.Unlock()
	if err := l.writeSnapshot(snapshot); err != nil {
		l.mu.Lock()
		l.mu.producers.unsaved.revives = true
		l.mu.Unlock()
		return err
	}
	return l.pruneSnapshots()
}
