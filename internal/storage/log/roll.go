package log

import (
	"fmt"
	"math"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// maxSegmentOffsets bounds the offsets of a segment, because the index stores them relative to its
// base.
const maxSegmentOffsets = math.MaxInt32

// rollIfNeeded starts a new segment if the active one cannot take size bytes with the offsets first
// to last. The limits are Kafka's (segment.bytes, segment.ms, and the offsets that the index can
// store), and Config.RollBytes and RollMillis. A gap before first belongs to the old segment.
//
// timed says whether the first batch has a timestamp. A batch without one goes only into a segment
// that begins with such a batch, so that retention knows to use the file's time; see lastTime.
func (l *Log) rollIfNeeded(size, timestamp int64, timed bool, first, last kafka.Offset) (rolled bool, err error) {
	l.mu.Lock()
	c := l.mu.config
	s := l.activeLocked()
	l.mu.Unlock()
	if s != nil {
		if err := l.loadRollTimestamp(s); err != nil {
			return false, err
		}
		l.mu.Lock()
		age := timestamp - s.rollTimestamp
		if s.rollTimestamp < 0 || timestamp < 0 {
			age = l.o.Clock.Now().UnixMilli() - s.createdMillis
		}
		young := age <= min(c.SegmentMillis, c.RollMillis) && (timed || s.rollTimestamp < 0)
		sealed := l.sealedLocked(s)
		keep := !sealed && s.size <= min(c.SegmentBytes, c.RollBytes)-size && (s.size == 0 || young) && last-s.base <= maxSegmentOffsets
		l.mu.Unlock()
		if keep {
			return false, nil
		}
		if s.size == 0 && !sealed && last-s.base <= maxSegmentOffsets {
			return false, nil
		}
	}
	return true, l.rollAt(first)
}

// CutUntimed splits batches before the first batch without a timestamp, if they begin with a batch
// that has one. An append goes into one segment, so the rest needs an append of its own.
func CutUntimed(batches []byte) (head, rest []byte) {
	for rest = batches; ; {
		b, more, err := record.Next(rest)
		switch {
		case err != nil || b == nil, b.MaxTimestamp() < 0 && len(rest) == len(batches):
			return batches, nil
		case b.MaxTimestamp() < 0:
			return batches[:len(batches)-len(rest)], rest
		}
		rest = more
	}
}

// loadRollTimestamp reads the timestamp of the first batch of a segment that this process did not
// create.
func (l *Log) loadRollTimestamp(s *segment) error {
	l.mu.Lock()
	known := s.rollKnown || s.size == 0
	l.mu.Unlock()
	if known {
		return nil
	}
	var head [record.HeaderSize]byte
	if err := l.readHeader(s, 0, head[:], false); err != nil {
		return err
	}
	l.mu.Lock()
	s.rollTimestamp, s.rollKnown = record.Batch(head[:]).MaxTimestamp(), true
	l.mu.Unlock()
	return nil
}

// Roll starts a new segment at the log's end, unless the active segment begins there. The caller
// serializes Roll with appends.
func (l *Log) Roll() error {
	if err := l.usable(false); err != nil {
		return err
	}
	l.mu.Lock()
	s := l.activeLocked()
	there := s == nil || s.base == l.mu.end // a gap may have left an active segment without batches
	l.mu.Unlock()
	if there {
		return nil
	}
	return l.roll()
}

// roll seals the active segment and creates the next one at the log's end. It replaces an empty
// active segment.
func (l *Log) roll() error {
	if err := l.makeDir(); err != nil {
		return err
	}
	l.mu.Lock()
	old, end, recovering := l.activeLocked(), l.mu.end, l.mu.recovering
	sealed := old != nil && l.sealedLocked(old)
	if old != nil && old.base == end {
		l.mu.Unlock()
		return nil // empty
	}
	empty := old != nil && old.size == 0 && len(old.damaged) == 0
	if old != nil {
		old.closeIntervalLocked()
	}
	l.mu.Unlock()
	if old != nil && !sealed {
		if err := l.seal(old, recovering); err != nil {
			return err
		}
	}
	s := l.newSegment(end)
	if recovering { // remove the transaction index that the last process wrote, possibly for another history
		if err := removeFile(l.o.FS, s.abortedPath()); err != nil {
			return err
		}
	}
	s.loaded, s.abortedLoaded, s.changes = true, true, 1
	if _, err := s.data.create(recovering); err != nil {
		return fmt.Errorf("create segment of %s at offset %d: %w", l.o.Name, end, err)
	}
	s.data.release()
	l.mu.Lock()
	if n := len(l.mu.segments); empty {
		l.mu.segments = l.mu.segments[:n-1]
	}
	first := len(l.mu.segments) == 0
	afterGap := first && end > l.mu.synced.Segment
	if first && !afterGap {
		l.mu.synced.Segment, l.mu.synced.Position, l.mu.synced.EndOffset = end, 0, end
	}
	l.mu.segments = append(l.mu.segments, s)
	l.takeSnapshotLocked()
	l.mu.Unlock()
	if empty {
		if err := l.unlink(old); err != nil {
			return err
		}
	}
	if afterGap {
		return l.syncUpTo(end)
	}
	return nil
}

// syncUpTo moves the synced state over the gap before the first segment, which begins at base.
//
// Open assumes that every segment file below the synced segment belongs to the log. If a reset has
// removed the segments 0 and 83, and the leader's first batch is at 185, a power loss must
// therefore not bring those files back: they have records whose deletion this replica will never
// receive.
func (l *Log) syncUpTo(base kafka.Offset) error {
	if err := l.o.FS.SyncDir(l.o.Dir); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if base > l.mu.synced.Segment {
		l.mu.synced.Segment, l.mu.synced.Position, l.mu.synced.EndOffset = base, 0, base
	}
	return nil
}

// seal completes a segment: it writes the index, and during recovery truncates the files to the
// segment's end.
func (l *Log) seal(s *segment, recovering bool) error {
	err := s.data.flushTail() // after a kill, the records in the page cache must have no gap
	if err != nil {
		return err
	}
	if l.w.indexBuf, err = l.flushIndex(s, l.w.indexBuf); err != nil && (!recovering || !vfs.Temporary(err)) {
		return err // replay does not depend on the index: the entries stay in memory until Sync
	}
	if !recovering {
		return nil
	}
	return l.cut(s)
}
