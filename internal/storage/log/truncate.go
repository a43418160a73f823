package log

import (
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// StartEpoch records that a leader epoch begins at offset, which must be the log's end. It is
// idempotent. The error is ErrNotAtEnd for an older epoch or another offset.
func (l *Log) StartEpoch(epoch kafka.LeaderEpoch, offset kafka.Offset) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usableLocked(true); err != nil {
		return err
	}
	last := l.mu.epochs.last()
	if last.Epoch == epoch && last.Offset == offset {
		return nil
	}
	if epoch <= last.Epoch || offset != l.mu.end {
		return fmt.Errorf("epoch %d of %s cannot begin at offset %d: the log ends at %d in epoch %d: %w",
			epoch, l.o.Name, offset, l.mu.end, last.Epoch, ErrNotAtEnd)
	}
	defer l.assertInOrderLocked(l.inOrderLocked(), "a new epoch")
	if l.mu.epochs.assign(kafka.EpochOffset{Epoch: epoch, Offset: offset}) {
		l.mu.epochsDirty = true
	}
	return nil
}

// StateAt returns the state that the log would have after TruncateTo(offset), except for the
// generation. The caller serializes StateAt with appends.
//
// For a durable truncation, call Sync, log this state in the WAL, and truncate. Recovery opens the
// log in this state, whether or not the files were truncated, and truncates again. The state refers
// to a position in a segment, so compaction replaces no segment until the truncation.
func (l *Log) StateAt(offset kafka.Offset) (Checkpoint, error) {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	c := l.syncedLocked()
	end := l.mu.end
	err := l.usableLocked(false)
	l.mu.cutting = err == nil && offset < end
	l.mu.Unlock()
	if err != nil || offset >= end {
		return c, err
	}
	at := place{offset: offset}
	if offset >= c.LogStart {
		if at, err = l.cutAt(offset); err == nil && at.s != nil && at.offset >= c.LogStart {
			_, err = l.indexBelow(at) // check for damage now, because a logged truncation must not fail
		}
		if err != nil {
			l.mu.Lock()
			l.mu.cutting = false
			l.mu.Unlock()
			return c, err
		}
		if at.s == nil { // no batch remains, but the log keeps its offsets
			c.Segment, c.Position, c.EndOffset = offset, 0, offset
			return c, nil
		}
	}
	if at.offset < c.LogStart { // the truncation removes the whole log
		start := min(offset, c.LogStart)
		return Checkpoint{Segment: start, EndOffset: start, LogStart: start, Generation: c.Generation}, nil
	}
	c.Segment, c.Position, c.EndOffset = at.s.base, at.position, at.offset
	return c, nil
}

// TruncateTo removes all batches that end above offset, so the new end, which it returns, may be
// lower. It always increments the generation. An offset below the log's start resets the log.
func (l *Log) TruncateTo(offset kafka.Offset) (kafka.Offset, error) {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	if err := l.usableLocked(true); err != nil {
		l.mu.Unlock()
		return 0, err
	}
	logStart, end := l.mu.logStart, l.mu.end
	l.mu.cutting = false
	l.mu.Unlock()
	if offset < logStart {
		return offset, l.reset(offset)
	}
	if offset >= end {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.nextGenerationLocked()
		l.mu.cleaner.cut(end)
		keep := offset
		if l.mu.recovering { // the log was opened at StateAt(offset), so only the epochs that began there remain to remove
			keep = end
		}
		l.truncateEpochsLocked(keep)
		l.mu.epochsDirty = true // the epoch file records the generation
		if len(l.mu.segments) > 0 {
			l.takeSnapshotLocked() // take a new snapshot, because the existing files have the old generation
		}
		return end, nil
	}
	var at place
	var index *segment
	err := l.retry(func() (err error) {
		if at, err = l.cutAt(offset); err != nil || at.s == nil || at.offset < logStart {
			return err
		}
		if index, err = l.indexBelow(at); err != nil {
			return err
		}
		return l.loadAborted(at.s) // load the transaction index now: after the truncation it would no longer match
	})
	if err != nil {
		return 0, err
	}
	if at.s == nil {
		return offset, l.empty(offset)
	}
	if at.offset < logStart {
		return logStart, l.reset(logStart)
	}
	if err = l.truncate(at, index); err == nil {
		err = l.retry(func() error { return l.loadProducers(false) })
	}
	if err != nil {
		return 0, l.fail(fmt.Errorf("truncate %s to offset %d: %w", l.o.Name, offset, err))
	}
	l.mu.Lock()
	l.takeSnapshotLocked() // this snapshot has the new generation
	l.mu.Unlock()
	return at.offset, nil
}

// nextGenerationLocked starts a generation, in which the last list of segments does not count.
func (l *Log) nextGenerationLocked() {
	l.mu.uncut = false
	l.mu.generation++
	l.mu.synced.Listed = 0
}

// cutAt returns the batch boundary at which a truncation to offset cuts the log: the start of the
// batch that contains the offset. If the offset is in a gap, the cut is after the last batch below
// it, but the log still ends at offset, because the offsets in the gap must not be reused. The
// result has no segment if no batch is left.
func (l *Log) cutAt(offset kafka.Offset) (place, error) {
	l.mu.Lock()
	i := l.segmentIndexLocked(offset)
	var damaged *segment
	if i >= 0 && l.mu.segments[i].unindexedLocked() {
		damaged = l.mu.segments[i]
	}
	l.mu.Unlock()
	switch {
	case i < 0:
		return place{offset: offset}, nil
	case damaged != nil: // a damaged range's missing records must not turn into a gap
		return place{damaged, 0, damaged.base}, nil
	}
	at, err := l.locate(offset)
	if err != nil {
		return place{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.mu.segments[i]; at.s != s { // no batch is left up to the end of the segment
		at = place{s, s.size, offset}
	}
	if at.position == at.s.size || at.offset > offset {
		at.offset = offset
	}
	return at, nil
}

// empty truncates a log that has no batches below offset: it removes all batches and makes offset
// the log's end.
func (l *Log) empty(offset kafka.Offset) error {
	l.mu.Lock()
	start, epochs := l.mu.logStart, l.mu.epochs
	l.mu.Unlock()
	if err := l.reset(offset); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.assertInOrderLocked(l.inOrderLocked(), "a truncation of all batches")
	l.mu.logStart, l.mu.epochs = start, epochs
	l.truncateEpochsLocked(offset)
	return nil
}

// indexBelow returns the index state of a segment that ends at a batch boundary.
func (l *Log) indexBelow(at place) (*segment, error) {
	s := at.s
	e, err := l.searchIndex(s, func(e entry) bool { return e.length > 0 && e.end() <= at.position })
	if err != nil {
		return nil, err
	}
	if at.position > 0 {
		if err := l.loadRollTimestamp(s); err != nil {
			return nil, err
		}
	}
	l.mu.Lock()
	cut := &segment{base: s.base, size: e.end(), end: s.base + kafka.Offset(e.base), maxTimestamp: -1, maxOffset: s.base,
		rollTimestamp: s.rollTimestamp, rollKnown: s.rollKnown, index: indexState{written: s.index.written, open: interval{start: e.end()}}}
	cut.index.tail = lists.Filter(s.index.tail, func(t entry) bool { return t.end() <= e.end() })
	l.mu.Unlock()
	if e.length > 0 {
		cut.maxTimestamp, cut.maxOffset = e.maxTimestamp, s.base+kafka.Offset(e.maxOffset)
	}
	if len(cut.index.tail) == 0 {
		// The last remaining entry is in the index file; the file's later entries are removed.
		cut.index.written, _, err = l.readIndexEnd(s, e.end())
		if broken := corruptionOf(err); broken != nil { // neither a search nor a scrub reads the header
			if err = l.rebuildIndex(s, broken); err == nil {
				return l.indexBelow(at) // rebuildIndex limits its repeats
			}
		}
		if err != nil {
			return nil, err
		}
	}
	if cut.size == at.position {
		return cut, nil // do not open the data file, which may be missing
	}
	file, err := s.data.acquire()
	if err != nil {
		return nil, err
	}
	defer s.data.release()
	intact := true
	if !l.recovering() { // during recovery the file may have later bytes after the cut
		if intact, err = l.intactBelow(s, file, cut.size, at.position); err != nil {
			return nil, err
		}
	}
	r := batchReader{scanner: newScanner(s.data.path, file, cut.size, at.position, cut.end)}
	defer r.close()
	for {
		b, _, err := r.nextWhole()
		if err != nil || b == nil {
			if !intact { // a checksum of damaged bytes would make them look intact
				cut.index.open.crc++
			}
			return cut, err
		}
		cut.addLocked(b, checksum(b), at.position+1) // pass an interval size that is never reached, so that no index entry is added
	}
}

// truncate ends the log at a batch boundary. The caller holds l.maintenance, and serializes the
// call with appends.
func (l *Log) truncate(at place, cut *segment) error {
	l.mu.Lock()
	if err := l.assertCutsLocked(at); err != nil {
		l.mu.Unlock()
		return err
	}
	inOrder := l.inOrderLocked()
	i := slices.Index(l.mu.segments, at.s)
	gone := l.mu.segments[i+1:]
	if err := l.spliceLocked(i+1, len(l.mu.segments)); err != nil {
		l.mu.Unlock()
		return err
	}
	s := at.s
	s.size, s.end, s.reach = at.position, at.offset, 0
	s.proof.below = min(s.proof.below, at.offset)
	s.cutDamageLocked(at.position, at.offset)
	s.trust.changed()
	s.index, s.maxTimestamp, s.maxOffset = cut.index, cut.maxTimestamp, cut.maxOffset
	if n := len(s.aborted); n > 0 {
		s.aborted = slices.DeleteFunc(slices.Clone(s.aborted), func(a AbortedTransaction) bool { return a.LastOffset >= at.offset })
		s.abortedDirty = s.abortedDirty || len(s.aborted) < n
	}
	l.mu.end = at.offset
	l.nextGenerationLocked()
	if c := &l.mu.synced; c.EndOffset > at.offset {
		c.Segment, c.Position, c.EndOffset = s.base, at.position, at.offset
	}
	l.truncateEpochsLocked(at.offset)
	l.mu.epochsDirty = true // the epoch file records the generation
	l.mu.cleaner.cut(at.offset)
	l.mu.unexplained = slices.DeleteFunc(l.mu.unexplained, func(gap offsets) bool { return gap.to > at.offset })
	l.mu.pending = pendingUpTo(l.mu.pending, at.offset)
	snapshots := slices.DeleteFunc(slices.Clone(l.mu.snapshots), func(o kafka.Offset) bool { return o <= at.offset })
	l.mu.snapshots = slices.DeleteFunc(l.mu.snapshots, func(o kafka.Offset) bool { return o > at.offset })
	l.assertInOrderLocked(inOrder, "a truncation")
	recovering := l.mu.recovering
	if recovering {
		l.mu.stale = append(l.mu.stale, snapshots...)
	}
	l.mu.Unlock()
	if recovering {
		// Do not delete the bytes yet: later WAL records may refer to them. FinishRecovery
		// truncates the files.
		for _, s := range gone {
			s.data.forget()
			s.indexFile.forget()
		}
		return nil
	}
	return l.retry(func() error {
		if err := l.removeSnapshots(snapshots); err != nil {
			return err
		}
		for _, s := range slices.Backward(gone) {
			if err := l.unlink(s); err != nil {
				return err
			}
		}
		if err := l.ensureFile(s); err != nil {
			return err
		}
		return l.cut(s)
	})
}

// truncateEpochsLocked removes the epochs that begin at or after end, or all epochs if the log
// becomes empty, because the first epoch begins no earlier than the log.
func (l *Log) truncateEpochsLocked(end kafka.Offset) {
	if end <= l.mu.logStart {
		l.mu.epochs = nil
	}
	l.mu.epochs.truncateEnd(end)
}
