package log

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wall"
)

// Append appends validated batches as the leader in epoch. It assigns their offsets in place,
// checks the sequence numbers of their producers, rolls the segment if necessary, and writes once,
// to the page cache or the segment's tail (tail.go). The caller may reuse batches.
//
// Errors: OUT_OF_ORDER_SEQUENCE_NUMBER, INVALID_PRODUCER_EPOCH, INVALID_TXN_STATE,
// TRANSACTION_COORDINATOR_FENCED, RECORD_LIST_TOO_LARGE (larger than a segment), CORRUPT_MESSAGE;
// ErrNotAtEnd if a newer epoch has begun. An error of the file system, such as ENOSPC, is returned
// wrapped, and nothing of the append remains; the error is ErrFailed if part of the append may
// remain.
func (l *Log) Append(batches []byte, epoch kafka.LeaderEpoch, origin record.Origin) (Placement, error) {
	defer l.w.forget()
	if err := l.split(batches); err != nil {
		return Placement{}, err
	}
	l.mu.Lock()
	err := l.usableLocked(false)
	next, last, segmentBytes := l.mu.end, l.mu.epochs.last().Epoch, l.mu.config.SegmentBytes
	if err == nil {
		l.mu.producers.enter(epoch) // drop outdated producers before the batches are checked; see kafka.EpochRangeSize
	}
	l.mu.Unlock()
	if err != nil {
		return Placement{}, err
	}
	// Only a leader checks the size: a follower must accept whatever its leader has accepted.
	if size := int64(len(batches)); size > segmentBytes {
		return Placement{}, kafka.ErrRecordListTooLarge.With(
			"%d bytes of batches for %s exceed the segment size (segment.bytes is %d)", size, l.o.Name, segmentBytes)
	}
	if epoch < last {
		return Placement{}, fmt.Errorf("append to %s in leader epoch %d, but epoch %d has begun: %w", l.o.Name, epoch, last, ErrNotAtEnd)
	}
	appendTime := record.NoTimestamp
	for _, b := range l.w.batches {
		b.SetBaseOffset(next)
		b.SetLeaderEpoch(epoch)
		next = b.NextOffset()
		if b.TimestampType() == record.LogAppendTime {
			appendTime = b.MaxTimestamp()
		}
	}
	duplicate, err := l.stage(l.w.batches, l.w.markers, origin)
	if err != nil {
		return Placement{}, err
	}
	if duplicate != nil {
		return Placement{Duplicate: true, BaseOffset: duplicate.firstOffset(), EndOffset: duplicate.lastOffset + 1,
			LogAppendTime: duplicate.timestamp}, nil
	}
	if err := l.assertProducer(l.w.batches[0], l.w.markers[0], origin); err != nil {
		return Placement{}, err
	}
	for _, b := range l.w.batches {
		l.w.crcs = append(l.w.crcs, crcOfBatch(b))
	}
	p, err := l.write(batches, writeAtEnd)
	p.LogAppendTime = appendTime
	return p, err
}

// AppendAt appends batches that have offsets, as a follower. The error is ErrNotAtEnd unless they
// begin exactly at the end, with an epoch not below the last one.
func (l *Log) AppendAt(batches []byte) (Placement, error) {
	defer l.w.forget()
	if err := l.split(batches); err != nil {
		return Placement{}, err
	}
	if err := l.usable(false); err != nil {
		return Placement{}, err
	}
	if err := l.checkNumbered(nil); err != nil {
		return Placement{}, err
	}
	return l.write(batches, writeAtEnd)
}

// split fills l.w with the batches in buf, which must contain complete batches and nothing else.
func (l *Log) split(buf []byte) error {
	w := &l.w
	w.batches, w.markers, w.crcs, w.epochs = w.batches[:0], w.markers[:0], w.crcs[:0], nil
	w.deletes, w.compacted = 0, 0
	for rest := buf; ; {
		b, more, err := record.Next(rest)
		if err != nil {
			return kafka.ErrCorruptMessage.With("%d bytes to append to %s do not end with a complete batch: %v", len(buf), l.o.Name, err)
		}
		if b == nil {
			break
		}
		m, err := l.readMarker(b)
		if err != nil {
			return err
		}
		w.batches, w.markers = append(w.batches, b), append(w.markers, m)
		rest = more
	}
	if len(w.batches) == 0 {
		return kafka.ErrCorruptMessage.With("no batch to append to %s", l.o.Name)
	}
	return nil
}

// writeMode says how the bytes of an append get into the segment.
type writeMode int

const (
	writeAtEnd writeMode = iota
	replayBytes
	bytesAreThere
)

// write writes the batches in l.w, whose bytes are buf, to the active segment and commits them.
func (l *Log) write(buf []byte, mode writeMode) (Placement, error) {
	size := int64(len(buf))
	var last, largest = l.w.batches[len(l.w.batches)-1], record.NoTimestamp
	for _, b := range l.w.batches {
		largest = max(largest, b.MaxTimestamp())
	}
	first := l.w.batches[0].BaseOffset()
	rolled := false
	if mode == writeAtEnd {
		var err error
		if rolled, err = l.rollIfNeeded(size, largest, l.w.batches[0].MaxTimestamp() >= 0, first, last.LastOffset()); err != nil {
			return Placement{}, err
		}
	}
	l.mu.Lock()
	s := l.activeLocked()
	at, c := s.size, l.mu.config
	p := Placement{Segment: &s.data, Base: s.base, Position: at, Length: size, Generation: l.mu.generation, Rolled: rolled,
		BaseOffset: first, EndOffset: last.NextOffset(), LogAppendTime: record.NoTimestamp}
	misplaced := l.assertAppendsLocked(s, &p)
	l.mu.Unlock()
	if misplaced != nil {
		return Placement{}, misplaced
	}
	for i, b := range l.w.batches {
		if i == 0 {
			p.CRC = l.w.crcs[0]
		} else {
			p.CRC = crc32c.Combine(p.CRC, l.w.crcs[i], int64(len(b)))
		}
	}
	if mode != bytesAreThere {
		if mode != writeAtEnd {
			c.TailAfter = 0
		}
		if err := l.writeBytes(s, buf, &p, &c); err != nil {
			return Placement{}, err
		}
	}
	if full := l.commit(s); full {
		var err error
		if l.w.indexBuf, err = l.flushIndex(s, l.w.indexBuf); err != nil {
			// The append has succeeded anyway. The index entries stay in memory, and are written
			// with the next ones.
			l.o.Logger.Warn("cannot write index entries; retrying with the next ones", "partition", l.o.Name, "error", err)
		}
	}
	if first == 0 {
		l.writeFirstEpoch()
	}
	return p, nil
}

// writeBytes makes the only write of an append, unless the segment's tail (tail.go) takes
// the bytes.
func (l *Log) writeBytes(s *segment, buf []byte, p *Placement, c *Config) error {
	file, err := s.data.acquire()
	if err == nil {
		err = file.(*watchedFile).append(buf, p, c)
		if ioError(err) && l.recovering() {
			err = l.replayByPages(s, file, buf, p.Position)
		}
		s.data.releaseDirty()
	}
	if err == nil {
		return nil
	}
	if err = fmt.Errorf("append to %s: %w", s.data.path, err); errors.Is(err, ErrFailed) {
		return l.fail(err)
	}
	return err
}

func (l *Log) recovering() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.recovering
}

// commit adds written batches to the log's state. full reports whether the index entries in memory
// should be written.
func (l *Log) commit(s *segment) (full bool) {
	now := int64(0)
	first := s.size == 0 // only the caller changes the size
	if first || slices.ContainsFunc(l.w.batches, record.Batch.HasProducerID) {
		now = wall.Now(l.o.Clock).UnixMilli()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	inOrder := l.inOrderLocked()
	if first && !l.mu.recovering {
		s.arrivedMillis = now
	}
	for i, b := range l.w.batches {
		if b.BaseOffset() > s.end {
			l.mu.cleaner.allowGaps()
		}
		l.mu.transactions = l.mu.transactions || b.Transactional()
		l.assignEpochsLocked(b.BaseOffset())
		l.mu.recent.add(batchPlace{b.BaseOffset(), b.NextOffset(), s.base, s.size, uint32(len(b)), l.w.crcs[i]})
		s.addLocked(b, l.w.crcs[i], l.mu.config.IndexIntervalBytes)
		if e := (kafka.EpochOffset{Epoch: b.LeaderEpoch(), Offset: b.BaseOffset()}); e.Epoch >= 0 &&
			e.Epoch != l.mu.epochs.last().Epoch && l.mu.epochs.assign(e) {
			l.mu.epochsDirty = true
		}
		if aborted := l.mu.producers.apply(b, l.w.markers[i], now); aborted != nil {
			l.assertAbortsLocked(s, aborted.LastOffset)
			s.aborted, s.abortedDirty = append(s.aborted, *aborted), true
		}
		l.endCheckLocked(b, l.w.markers[i])
	}
	l.accountLocked()
	l.mu.end = s.end
	l.inheritCompactionLocked()
	l.assertInOrderLocked(inOrder, "an append")
	return len(s.index.tail) >= indexTailMax
}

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
		keep = keep && !s.endsUnreadableLocked()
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
	err := l.readHeader(s, 0, head[:], false)
	if err != nil && !ioError(err) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.rollTimestamp, s.rollKnown = record.Batch(head[:]).MaxTimestamp(), true
	if err != nil { // a bad sector in the first batch must not stop the appends
		s.rollTimestamp = s.createdMillis
	}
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
	there := s == nil || s.base == l.mu.end // the active segment may be empty and still begin earlier, after a gap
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
		return nil // the active segment is empty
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
	// Remove any transaction index that the last process wrote: it may describe records that were
	// truncated since.
	if recovering {
		if err := removeFile(l.o.FS, s.abortedPath()); err != nil {
			return err
		}
	}
	s.loaded, s.abortedLoaded, s.changes = true, true, 1
	s.data.neverReserved = !recovering
	if _, err := s.data.create(recovering); err != nil {
		return fmt.Errorf("create segment of %s at offset %d: %w", l.o.Name, end, err)
	}
	s.data.release()
	l.mu.Lock()
	kept := len(l.mu.segments)
	if empty {
		kept--
	}
	if err := l.spliceLocked(kept, len(l.mu.segments), s); err != nil {
		l.mu.Unlock()
		return err
	}
	first := kept == 0
	afterGap := first && end > l.mu.synced.Segment
	if first && !afterGap {
		l.mu.synced.Segment, l.mu.synced.Position, l.mu.synced.EndOffset = end, 0, end
	}
	if end > 0 { // no producer has a state before the first record
		l.takeSnapshotLocked()
	}
	if old != nil && old.base == 0 { // its batches may now be deleted; see writeFirstEpoch
		l.mu.epochsDirty = true
	}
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

// syncUpTo advances the synced state over the gap before the log's first segment, which begins at
// base.
//
// Open assumes that every segment file below the synced segment belongs to the log. If a reset has
// removed the segments 0 and 83, and the leader's first batch is at 185, a power loss must
// therefore not bring those files back: they have records whose deletion this replica will never
// receive.
func (l *Log) syncUpTo(base kafka.Offset) error {
	l.maintenance <- struct{}{}
	err := l.writeCleaner() // it records that the gap is no hole
	<-l.maintenance
	if err != nil {
		return err
	}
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
	err := s.data.flushTail() // write the buffered appends now, so that a kill leaves no gap before the next segment
	if err != nil {
		return err
	}
	if l.w.indexBuf, err = l.flushIndex(s, l.w.indexBuf); err != nil && (!recovering || !vfs.Temporary(err)) {
		return err // replay does not depend on the index: the entries stay in memory until Sync
	}
	if !recovering {
		l.freeExcess(s)
		return nil
	}
	return l.cut(s)
}
