package log

import (
	"slices"
	"time"

	"chronik/internal/base/kafka"
)

// Sealed is the part of a closed segment from some offset on.
type Sealed struct {
	Start, End kafka.Offset
	Bytes      int64        // of the batches
	Segment    kafka.Offset // base offset of the segment
	Position   int64        // of the first batch in the segment
}

// SealedFrom returns the rest of the closed segment that contains offset from. ok is false if from
// is in the active segment or outside of the log.
func (l *Log) SealedFrom(from kafka.Offset) (s Sealed, ok bool, err error) {
	l.mu.Lock()
	i := max(l.segmentIndexLocked(from), 0) // the copy of a compacted log may begin with a gap
	if i+1 >= len(l.mu.segments) || from < l.mu.logStart {
		l.mu.Unlock()
		return Sealed{}, false, nil
	}
	segment, size := l.mu.segments[i], l.mu.segments[i].size
	s = Sealed{Start: from, End: l.mu.segments[i+1].base, Bytes: size, Segment: segment.base}
	l.mu.Unlock()
	if from <= segment.base {
		return s, true, nil
	}
	at, err := l.locate(from)
	switch {
	case err != nil:
		return Sealed{}, false, err
	case at.s == segment:
		s.Position = at.position
	default: // compaction left no batch in the rest of the segment
		s.Position = size
	}
	s.Bytes -= s.Position
	return s, true, nil
}

// SizeFrom returns the size of the segments that begin at or above an offset, in bytes.
func (l *Log) SizeFrom(offset kafka.Offset) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	var n int64
	for _, s := range slices.Backward(l.mu.segments) {
		if s.base < offset {
			break
		}
		n += s.size
	}
	return n
}

// LastWritten returns when a segment was last written to; the current time if the segment has left
// the log.
func (l *Log) LastWritten(segment kafka.Offset) time.Time {
	info, err := l.o.FS.Stat(l.segmentPath(segment, dataSuffix))
	if err != nil {
		return l.o.Clock.Now()
	}
	return info.Modified
}

// ActiveWritten returns when the active segment was last written to; ok is false if it has no
// records.
func (l *Log) ActiveWritten() (at time.Time, ok bool) {
	l.mu.Lock()
	s := l.activeLocked()
	if s == nil || s.size == 0 {
		l.mu.Unlock()
		return at, false
	}
	base := s.base
	l.mu.Unlock()
	return l.LastWritten(base), true
}

// DropCached drops the cached pages of a part of a segment. This is an optimization: errors are
// ignored.
func (l *Log) DropCached(segment kafka.Offset, from, to int64) {
	l.mu.Lock()
	i := l.segmentIndexLocked(segment)
	if i < 0 || l.mu.segments[i].base != segment {
		l.mu.Unlock()
		return
	}
	s := l.mu.segments[i]
	l.mu.Unlock()
	s.dropCache(from, to)
}

func (s *segment) dropCache(from, to int64) {
	if file, err := s.data.acquire(); err == nil {
		_ = file.DropCache(from, to-from)
		s.data.release()
	}
}

// ProducersAt returns a snapshot of the producer state at an offset
// (docs/internals/format/producer-snapshot.md) for a log that continues there without later
// records; nil if there are no producers. All transactions that began before the offset must be
// decided, and count as ended. At the start of a segment the state is exact. Elsewhere it lacks
// each producer whose last five batches are all at or after the offset.
func (l *Log) ProducersAt(offset kafka.Offset) ([]byte, error) {
	state, err := l.snapshotAt(offset)
	if err != nil {
		return nil, err
	}
	if state.byID == nil {
		l.mu.Lock()
		state = l.producersBeforeLocked(offset, nil)
		l.mu.Unlock()
	}
	if len(state.byID) == 0 {
		return nil, nil
	}
	state.unreplicated = nil
	for _, p := range state.byID {
		p.txnFirst = kafka.NoOffset
	}
	return state.encode(offset, 0), nil
}

// snapshotAt returns the state of the snapshot taken at an offset; the zero value if there is none.
func (l *Log) snapshotAt(offset kafka.Offset) (producers, error) {
	l.mu.Lock()
	there := slices.Contains(l.mu.snapshots, offset) || slices.ContainsFunc(l.mu.pending, func(p pendingSnapshot) bool { return p.offset == offset })
	l.mu.Unlock()
	if !there {
		return producers{}, nil
	}
	state, _, err := l.readSnapshot(offset)
	return state, err
}
