package log

import (
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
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
		l.mu.producers.enter(epoch) // before the batches are checked against the producers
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
			MaxTimestamp: duplicate.timestamp, LogAppendTime: duplicate.timestamp}, nil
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
	w.deletes = 0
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
		BaseOffset: first, EndOffset: last.NextOffset(), MaxTimestamp: largest, LogAppendTime: record.NoTimestamp}
	l.mu.Unlock()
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
	return p, nil
}

// writeBytes makes the only write of an append, unless the segment's tail takes the bytes.
func (l *Log) writeBytes(s *segment, buf []byte, p *Placement, c *Config) error {
	file, err := s.data.acquire()
	if err == nil {
		err = file.(*watchedFile).append(buf, p, c)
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
	if slices.ContainsFunc(l.w.batches, record.Batch.HasProducerID) {
		now = l.o.Clock.Now().UnixMilli()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, b := range l.w.batches {
		l.assignEpochsLocked(b.BaseOffset())
		l.mu.recent.add(batchPlace{b.BaseOffset(), b.NextOffset(), s.base, s.size, uint32(len(b)), l.w.crcs[i]})
		s.addLocked(b, l.w.crcs[i], l.mu.config.IndexIntervalBytes)
		if e := (kafka.EpochOffset{Epoch: b.LeaderEpoch(), Offset: b.BaseOffset()}); e.Epoch >= 0 &&
			e.Epoch != l.mu.epochs.last().Epoch && l.mu.epochs.assign(e) {
			l.mu.epochsDirty = true
		}
		if aborted := l.mu.producers.apply(b, l.w.markers[i], now); aborted != nil {
			s.aborted, s.abortedDirty = append(s.aborted, *aborted), true
		}
		l.endCheckLocked(b, l.w.markers[i])
		delete(l.mu.refused, b.ProducerID())
	}
	l.mu.end = s.end
	l.noteMissingDeletesLocked()
	return len(s.index.tail) >= indexTailMax
}
