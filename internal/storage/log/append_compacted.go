package log

import (
	"errors"
	"fmt"
	"sort"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// Compaction leaves gaps in the offsets: between batches, before a segment's first batch, and after
// its last one. So the log's end may be above the end of its last batch.

// CompactedRange is the part [From, Next) of another replica's log, which may have gaps.
//
// An ordinary append must begin exactly at the log's end, which exposes a lost message. A compacted
// log cannot meet that rule: the follower may end at 100 while the leader's next batch is at 185.
// So the leader sends From = 100, which states that nothing is left of offsets 100 to 184. Without
// it, the follower could not tell a gap from records that it has missed.
type CompactedRange struct {
	From kafka.Offset // must equal the end of the log that the range is appended to
	Next kafka.Offset // the end of the range; at least the offset after the last batch
	// Epochs are the leader epochs that begin in [From, Next), ascending. They cannot be derived
	// from the batches, because compaction may have removed the first records of an epoch. A
	// follower that recorded too late a start would, once it leads, fail to make other replicas
	// truncate their divergent records.
	Epochs []kafka.EpochOffset
	// Deletes is the sender's [Log.DeletesRemovedBelow]. The receiver raises its own value to it,
	// up to its end, because it does not get the removed tombstones and markers either.
	Deletes kafka.Offset
	// Compacted is the sender's [Log.EverCompactedBelow], which the receiver takes over likewise.
	// It must be 0 below compat.CompactionHistory.
	Compacted kafka.Offset
	Batches   []byte // empty if compaction removed all batches
}

// AppendCompacted appends a part of another replica's log. The error is ErrNotAtEnd unless the
// range begins exactly at this log's end with an epoch not below the last one, and CORRUPT_MESSAGE
// if the range is inconsistent.
func (l *Log) AppendCompacted(s *CompactedRange) (Placement, error) {
	defer l.w.forget()
	if err := l.usable(false); err != nil {
		return Placement{}, err
	}
	if len(s.Batches) > 0 {
		if err := l.split(s.Batches); err != nil {
			return Placement{}, err
		}
		if err := l.checkNumbered(s); err != nil {
			return Placement{}, err
		}
		return l.write(s.Batches, writeAtEnd)
	}
	if err := l.checkEmpty(s); err != nil {
		return Placement{}, err
	}
	return l.skip(s.Next)
}

// ReplayCompacted repeats the append of a compacted range during recovery, at its original
// position; see [Log.Replay].
func (l *Log) ReplayCompacted(s *CompactedRange, base kafka.Offset, position int64) (Placement, error) {
	if len(s.Batches) > 0 {
		return l.replay(s.Batches, s, base, position, replayBytes)
	}
	if err := l.checkEmpty(s); err != nil {
		return Placement{}, err
	}
	if err := l.moveTo(base, position, l.LogEnd()); err != nil && !(errors.Is(err, ErrNotAtEnd) && l.wasReplaced(base, position)) {
		return Placement{}, err
	}
	return l.skip(s.Next)
}

// wasReplaced reports whether replay may ignore that the segment at base is missing. It may if a
// truncation had left that segment empty, and the next roll replaced it before anything was written
// to it.
func (l *Log) wasReplaced(base kafka.Offset, position int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.activeLocked()
	return l.mu.recovering && position == 0 && base < l.mu.end && (s == nil || s.base < base || s.size == 0)
}

// checkNumbered validates the batches in l.w, which got their offsets on another replica. Each
// batch must have a valid CRC and begin where the previous one ends, and leader epochs must not
// decrease. Gaps are allowed only in a compacted range; s is nil otherwise.
func (l *Log) checkNumbered(s *CompactedRange) error {
	l.mu.Lock()
	next, epoch := l.mu.end, l.mu.epochs.last().Epoch
	l.mu.Unlock()
	var epochs []kafka.EpochOffset
	if s != nil {
		if err := l.checkCompacted(s, l.w.batches[0].BaseOffset()); err != nil {
			return err
		}
		epochs = s.Epochs
	}
	for _, b := range l.w.batches {
		base := b.BaseOffset()
		for len(epochs) > 0 && epochs[0].Offset <= base {
			epoch, epochs = max(epoch, epochs[0].Epoch), epochs[1:]
		}
		if base < next || base > next && s == nil || b.LeaderEpoch() < epoch || b.LastOffsetDelta() < 0 {
			return fmt.Errorf("%s ends at offset %d in leader epoch %d, but the batch has offset %d in epoch %d: %w",
				l.o.Name, next, epoch, base, b.LeaderEpoch(), ErrNotAtEnd)
		}
		if !b.VerifyCRC() {
			return kafka.ErrCorruptMessage.With("CRC mismatch in the batch at offset %d of %s", base, l.o.Name)
		}
		next, epoch = b.NextOffset(), b.LeaderEpoch()
		l.w.crcs = append(l.w.crcs, crcOfBatch(b))
	}
	if s == nil {
		return nil
	}
	if s.Next != next || len(epochs) > 0 {
		return kafka.ErrCorruptMessage.With("compacted range of %s up to offset %d ends at offset %d, with %d leader epochs left",
			l.o.Name, s.Next, next, len(epochs))
	}
	l.w.epochs, l.w.deletes, l.w.compacted = s.Epochs, s.Deletes, s.Compacted
	return nil
}

// checkEmpty checks a compacted range without batches.
func (l *Log) checkEmpty(s *CompactedRange) error {
	l.w.batches, l.w.markers, l.w.crcs, l.w.epochs = l.w.batches[:0], l.w.markers[:0], l.w.crcs[:0], nil
	l.w.deletes, l.w.compacted = 0, 0
	if err := l.checkCompacted(s, s.Next); err != nil {
		return err
	}
	if last := l.Epoch().Epoch; len(s.Epochs) > 0 && s.Epochs[0].Epoch < last {
		return fmt.Errorf("%s is in leader epoch %d, but the compacted range begins in epoch %d: %w", l.o.Name, last, s.Epochs[0].Epoch, ErrNotAtEnd)
	}
	l.w.epochs, l.w.deletes, l.w.compacted = s.Epochs, s.Deletes, s.Compacted
	return nil
}

// checkCompacted checks the start and the epochs of a compacted range. first is the offset of its
// first batch, or its end. During recovery the log may already include the gap before it, because
// the segment was rolled and synced before the append was logged.
func (l *Log) checkCompacted(s *CompactedRange, first kafka.Offset) error {
	l.mu.Lock()
	end, recovering := l.mu.end, l.mu.recovering
	l.mu.Unlock()
	if s.From != end && !(recovering && s.From < end && end <= first) {
		return fmt.Errorf("%s ends at offset %d, but the compacted range begins at %d: %w", l.o.Name, end, s.From, ErrNotAtEnd)
	}
	if first < s.From || s.Next <= s.From {
		return kafka.ErrCorruptMessage.With("compacted range of %s from offset %d to %d has a batch at %d", l.o.Name, s.From, s.Next, first)
	}
	last := kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: s.From - 1}
	for _, e := range s.Epochs {
		if e.Epoch <= last.Epoch || e.Offset <= last.Offset || e.Offset >= s.Next {
			return kafka.ErrCorruptMessage.With("compacted range of %s from offset %d to %d has leader epoch %d at offset %d after epoch %d at %d",
				l.o.Name, s.From, s.Next, e.Epoch, e.Offset, last.Epoch, last.Offset)
		}
		last = e
	}
	return nil
}

// assignEpochsLocked adds the epochs of the compacted range that begin at or below an offset to the
// history.
func (l *Log) assignEpochsLocked(to kafka.Offset) {
	for len(l.w.epochs) > 0 && l.w.epochs[0].Offset <= to {
		if l.mu.epochs.assign(l.w.epochs[0]) {
			l.mu.epochsDirty = true
		}
		l.w.epochs = l.w.epochs[1:]
	}
}

// skip moves the log's end up to next without adding batches.
func (l *Log) skip(next kafka.Offset) (Placement, error) {
	l.mu.Lock()
	s := l.activeLocked()
	rolled := s == nil || l.sealedLocked(s)
	l.mu.Unlock()
	if rolled {
		if err := l.roll(); err != nil {
			return Placement{}, err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s = l.activeLocked()
	p := Placement{Segment: &s.data, Base: s.base, Position: s.size, Generation: l.mu.generation, Rolled: rolled,
		BaseOffset: l.mu.end, EndOffset: next, LogAppendTime: -1}
	defer l.assertInOrderLocked(l.inOrderLocked(), "a gap")
	l.skipLocked(next)
	return p, nil
}

func (l *Log) skipLocked(next kafka.Offset) {
	l.mu.cleaner.allowGaps()
	l.assignEpochsLocked(next - 1)
	if s := l.activeLocked(); s != nil {
		s.end = next
	}
	l.mu.end, l.mu.producers.end = next, next
	l.inheritCompactionLocked()
}

// inheritCompactionLocked records that the appended range may lack records, tombstones and markers
// that compaction removed.
func (l *Log) inheritCompactionLocked() {
	l.mu.cleaner.noteCompacted(min(l.w.compacted, l.mu.end))
	if to := min(l.w.deletes, l.mu.end); to > l.mu.cleaner.deletesBelow {
		l.mu.cleaner.deletesBelow, l.mu.cleaner.dirty = to, true
	}
}

// rollAt starts a new segment at an offset that is the log's end or above.
func (l *Log) rollAt(offset kafka.Offset) error {
	l.mu.Lock()
	s := l.activeLocked()
	end, epochs, pending := l.mu.end, l.mu.epochs, l.w.epochs
	gap := offset > end
	if gap {
		l.mu.epochs = append(epochHistory(nil), epochs...)
		l.skipLocked(offset)
	}
	l.mu.Unlock()
	err := l.roll()
	if err == nil || !gap {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.activeLocked() == s { // nothing was appended, so restore the end
		l.skipLocked(end)
		l.mu.epochs, l.w.epochs = epochs, pending
	}
	return err
}

// EpochsIn returns the leader epochs that begin in [from, to), ascending.
func (l *Log) EpochsIn(from, to kafka.Offset) []kafka.EpochOffset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return lists.Filter(l.mu.epochs, func(e kafka.EpochOffset) bool { return e.Offset >= from && e.Offset < to })
}

// Swaps returns a counter that increases whenever segments leave the log: replaced by compacted
// ones, deleted or truncated. If it changes between two reads of the log, their results may not fit
// together.
func (l *Log) Swaps() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.swaps
}

// DeletesRemovedBelow returns the offset after the last tombstone or transaction marker that
// compaction has removed; 0 if there is none. A replica whose log ends below this offset must be
// reset.
//
// Suppose that a key has a value at offset 10 and a tombstone at 50, and a follower stops at 30.
// Compaction removes the value, and later the tombstone. If the follower then continued from 30, it
// would keep the deleted value forever. Likewise, a removed marker would leave its transaction
// open.
func (l *Log) DeletesRemovedBelow() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.cleaner.deletesBelow
}

// VerifyRange compares the bytes that hold the offsets in [from, to), and the gaps there, with the
// checksums of the index. This is necessary because a batch's own CRC does not cover its base
// offset, and a changed offset would look like a gap. The error matches CORRUPT_MESSAGE.
func (l *Log) VerifyRange(from, to kafka.Offset) error {
	for {
		swaps := l.Swaps()
		err := l.readError(l.checkRange(from, to))
		if l.Swaps() == swaps {
			return err
		}
	}
}

func (l *Log) checkRange(from, to kafka.Offset) error {
	l.mu.Lock()
	var segments []*segment
	for i := max(l.segmentIndexLocked(from), 0); i < len(l.mu.segments) && l.mu.segments[i].base < to; i++ {
		segments = append(segments, l.mu.segments[i])
	}
	l.mu.Unlock()
	for _, s := range segments {
		if err := l.checkIn(s, from, to); err != nil {
			return err
		}
	}
	return nil
}

// checkIn checks the index intervals of one segment, from the interval that contains offset from or
// precedes the gap there.
func (l *Log) checkIn(s *segment, from, to kafka.Offset) error {
	if err := l.load(s); err != nil {
		return err
	}
	file, err := s.data.acquire()
	if err != nil {
		return err
	}
	defer s.data.release()
	l.mu.Lock()
	n, open, unindexed := s.index.written+len(s.index.tail), s.index.open, s.unindexedLocked()
	l.mu.Unlock()
	if unindexed {
		return &Corruption{File: s.data.path, Offset: s.base, Reason: "the whole segment is damaged"}
	}
	first := sort.Search(n, func(i int) bool {
		e, ok, serr := l.entryAt(s, i)
		if serr != nil {
			err = serr
		}
		return ok && s.base+kafka.Offset(e.base) > from
	}) - 1
	if err != nil {
		return err
	}
	position := int64(-1)
	var buf []byte
	for i := max(first, 0); i < n; i++ {
		e, _, err := l.entryAt(s, i)
		if err != nil {
			return err
		}
		if s.base+kafka.Offset(e.base) >= to {
			return nil
		}
		if position >= 0 && int64(e.position) != position {
			return &Corruption{File: s.indexFile.path, Position: indexHeaderSize + int64(i)*indexEntrySize, Offset: s.base,
				Reason: fmt.Sprintf("entry %d begins at byte %d, but the previous one ends at %d", i, e.position, position)}
		}
		if _, err := l.verifyInterval(s, file, &e, buf); err != nil {
			return err
		}
		position = e.end()
	}
	if open.length == 0 || open.base >= to {
		return nil
	}
	e := open.entry(s.base)
	_, err = l.verifyInterval(s, file, &e, buf)
	return err
}
