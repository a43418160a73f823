package log

import (
	"errors"
	"slices"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// Slice is a part of a segment file. The caller must Release it. If the slice ends in memory, File
// is a chunk.Lender.
type Slice struct {
	File     vfs.File
	Position int64
	Length   int64        // in bytes; 0 if there is nothing to read and nothing to release
	First    kafka.Offset // base offset of the first batch, or the requested offset if that is higher
	Next     kafka.Offset // offset of the next read: no other batches remain below it
	Full     bool         // maxBytes ended the slice: another batch below limit follows in the same file
	Empties  bool         // the slice may have batches without records
	Swaps    uint64       // value of Log.Swaps at the time of the read

	handle *handle
	stop   kafka.Offset // offset at the end of the slice
}

// Release releases the file. It must be called at most once.
func (s *Slice) Release() {
	if s.handle != nil {
		s.handle.release()
		s.handle = nil
	}
}

// Crowded reports whether the node is short of open files. The caller should then copy the bytes
// that it needs, and release the slice at once.
func (s *Slice) Crowded() bool { return s.handle != nil && s.handle.files.crowded() }

// Behind returns the number of bytes that follow in the log. The slice must not be empty or
// released.
func (s *Slice) Behind() int64 {
	file := s.handle.segment
	return max(0, file.log.SizeFrom(file.seg.base)-s.Position-s.Length)
}

// Read returns complete batches to be sent, starting with the batch that contains offset from, or
// with the next batch if from is in a gap. It returns up to maxBytes, below limit (the high
// watermark or the last stable offset), from one segment. With atLeastOne, the first batch may be
// larger than maxBytes (KIP-74). The error is OFFSET_OUT_OF_RANGE below the log's start or above
// its end.
//
// The batches are verified, unless they are trusted (verify_trust.go). The result ends before a
// damaged range; a read that begins in such a range gets CORRUPT_MESSAGE.
func (l *Log) Read(from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) (Slice, error) {
	for suspect := 0; ; {
		generation := l.Generation()
		s, err := l.read(from, maxBytes, limit, atLeastOne, false)
		if err == nil && s.Length > 0 {
			err = l.verifySlice(&s, generation)
		}
		if err == nil {
			l.finishRead(&s, generation)
			return s, nil
		}
		s.Release()
		if !l.repeats(&s, generation, err, &suspect) {
			return Slice{}, l.unverified(err)
		}
	}
}

// verifySlice verifies the part of a slice that is before the tail, and leaves the rest to a
// recentFile.
func (l *Log) verifySlice(s *Slice, generation uint64) error {
	file := s.File.(*watchedFile)
	stored := s.Position + file.inFile(s.Position, s.Length)
	if end := s.Position + s.Length; stored < end {
		s.File = &recentFile{Copied: vfs.Copied{File: file}, file: file, from: s.Position, to: end, stop: s.stop,
			sound: stored}
	}
	return l.verify(file.of.seg, generation, s.Position, stored)
}

// repeats reports whether a read that failed with err should be retried.
func (l *Log) repeats(s *Slice, generation uint64, err error, suspect *int) bool {
	if swaps, now := l.state(); now != generation || s.Length > 0 && swaps != s.Swaps {
		return true
	}
	*suspect++
	return errors.Is(err, errSuspect) && *suspect < suspectMax
}

// finishRead sets s.Empties after a verified read. It also remembers where the read ended, because
// the next one probably begins there.
func (l *Log) finishRead(s *Slice, generation uint64) {
	if s.Length == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	empties := s.handle.segment.seg.empties
	s.Empties = empties.from < s.Position+s.Length && s.Position < empties.to
	if l.mu.swaps == s.Swaps && l.mu.generation == generation {
		l.mu.hints.add(batchPlace{offset: s.stop, base: s.handle.segment.seg.base, position: s.Position + s.Length})
	}
}

// read is like Read, but does not verify the batches. If once is set, the search for the end of the
// slice bypasses the page cache; otherwise its read-ahead would fill the cache with most of the
// log.
func (l *Log) read(from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne, once bool) (Slice, error) {
	for {
		swaps := l.Swaps()
		start, stop, full, err := l.find(from, maxBytes, limit, atLeastOne, once)
		s := Slice{First: start.offset, Next: max(from, min(stop.offset, limit)), Full: full, Swaps: swaps, stop: stop.offset}
		if err == nil && start.s != nil {
			s.handle = &start.s.data.handle
			s.File, err = s.handle.acquire()
			s.Position, s.Length = start.position, stop.position-start.position
			noteRead(s.File, s.Position, s.Length)
		}
		if l.Swaps() != swaps { // the segment may have left the log, so look it up again
			if err == nil {
				s.Release()
			}
			continue
		}
		if err != nil {
			if logStart := l.LogStart(); from < logStart { // deleted by retention meanwhile
				err = kafka.ErrOffsetOutOfRange.With("offset %d of %s is below the log's start %d", from, l.o.Name, logStart)
			}
			return Slice{}, err
		}
		return s, nil
	}
}

// state returns the two counters that invalidate looked-up positions; see [Log].
func (l *Log) state() (swaps, generation uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.swaps, l.mu.generation
}

// readOnceMin is the read size, in bytes, from which ReadCopy adds nothing to the page cache.
// Copying a log to another node or to the bucket would otherwise evict the pages that consumers
// read. Smaller reads are usually at the log's end.
const readOnceMin = 64 << 10

// ReadCopy appends to dst a copy of the batches that Read would find. A copy stays valid even if a
// truncation removes the batches. next is the offset to continue from: the log has no batch between
// the returned ones and next. next is above from unless from has reached limit.
func (l *Log) ReadCopy(dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) (b []byte, next kafka.Offset, err error) {
	for suspect := 0; ; {
		generation := l.Generation()
		s, err := l.read(from, maxBytes, limit, atLeastOne, maxBytes >= readOnceMin)
		out := dst
		if err == nil && s.Length > 0 {
			n := len(dst)
			out = slices.Grow(dst, int(s.Length))[:n+int(s.Length)]
			if err = l.readVerified(&s, generation, out[n:]); err == nil {
				l.finishRead(&s, generation)
			}
			s.Release()
		}
		if l.Generation() != generation {
			continue // the log was truncated meanwhile, so the bytes may mix old and new records
		}
		if err == nil {
			return out, s.Next, nil
		}
		if !l.repeats(&s, generation, err, &suspect) {
			return dst, from, l.unverified(err)
		}
	}
}

// find returns the start and the end of a read, and whether maxBytes limited it. start.s is nil if
// there is nothing to read.
func (l *Log) find(from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne, once bool) (start, stop place, full bool, err error) {
	l.mu.Lock()
	logStart, end, closed, empty := l.mu.logStart, l.mu.end, l.mu.closed, len(l.mu.segments) == 0
	l.mu.Unlock()
	if closed {
		return place{}, place{}, false, ErrClosed
	}
	if from < logStart || from > end {
		return place{}, place{}, false, kafka.ErrOffsetOutOfRange.With("offset %d of %s is outside of [%d, %d]", from, l.o.Name, logStart, end)
	}
	limit = min(limit, end)
	nothing := place{offset: from}
	if from >= limit {
		return nothing, nothing, false, nil
	}
	if empty {
		return nothing, place{offset: limit}, false, nil
	}
	if err = l.refuse(from); err != nil {
		return place{}, place{}, false, err
	}
	if start, err = l.lookUp(from, true); err != nil {
		return place{}, place{}, false, err
	}
	if start.offset > from {
		if err = l.refuseGap(from, min(start.offset, limit)); err != nil {
			return place{}, place{}, false, err
		}
	}
	if start.offset >= limit || l.atLogEnd(start) { // the remaining batches are above limit
		return nothing, place{offset: limit}, false, nil
	}
	if err = l.refuse(start.offset); err != nil { // the gap ends in a damaged range
		return place{}, place{}, false, err
	}
	if stop, full, err = l.findEnd(start, int64(maxBytes), limit, atLeastOne, once); err != nil {
		return place{}, place{}, false, err
	}
	if stop.position <= start.position {
		next, err := l.before(start, from, limit)
		return nothing, next, full && next.offset < limit, err
	}
	return start, stop, full, nil
}

// before returns the offset from which to continue after a read that returned no batch. If the next
// batch begins at or above limit, only a gap is left, and the result is limit. It reads the batch's
// header, because at.offset may come from readHints and be too low.
func (l *Log) before(at place, from, limit kafka.Offset) (place, error) {
	generation := l.Generation()
	var head [record.HeaderSize]byte
	if err := l.readHeader(at.s, at.position, head[:], false); err == nil && record.Batch(head[:]).BaseOffset() >= limit {
		return place{offset: limit}, l.verifyScanned(at.s, generation, at.position, at.position)
	}
	return place{offset: from}, nil
}

// atLogEnd reports whether a place is the end of the log's last batch.
func (l *Log) atLogEnd(at place) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return at.s == l.activeLocked() && at.position == at.s.size
}

// findEnd returns the batch boundary where a read from start ends, and whether maxBytes determined
// it.
func (l *Log) findEnd(start place, maxBytes int64, limit kafka.Offset, atLeastOne, once bool) (end place, full bool, err error) {
	l.mu.Lock()
	stop := soundEndLocked(start)
	l.mu.Unlock()
	if limit < stop.offset {
		at, err := l.lookUp(limit, true)
		if err != nil {
			return place{}, false, err
		}
		if at.s == start.s && at.position < stop.position { // otherwise the rest of this segment is below limit
			stop = at
		}
	}
	if stop.position-start.position <= maxBytes {
		return stop, false, nil
	}
	cut, err := l.locatePosition(start.s, start.position+max(maxBytes, 0), once)
	if err != nil || cut.position > start.position || !atLeastOne {
		return cut, true, err
	}
	var head [record.HeaderSize]byte
	if err := l.readHeader(start.s, start.position, head[:], once); err != nil {
		return place{}, false, err
	}
	b := record.Batch(head[:])
	first := place{start.s, start.position + int64(b.Size()), b.NextOffset()}
	return first, first.position < stop.position, nil
}

// largeBatch is the minimum size of the batches that ReadLarge returns, in bytes. For a smaller
// batch, a separate sendfile call costs more than a copy.
const largeBatch = 64 << 10

// Summed is a slice with the CRC-32C that its bytes had when they were appended.
type Summed struct {
	Slice
	CRC uint32
}

// ReadLarge is like Read, for large batches that were appended recently, follow each other without
// a gap, and begin exactly at offset from. It returns at least one batch, or an empty slice if
// there is no such batch. The batches may be above the high watermark, where a truncation can
// change the file: whoever gets the bytes has to compare them with the CRC.
func (l *Log) ReadLarge(from kafka.Offset, maxBytes int, limit kafka.Offset) (Summed, error) {
	run, generation := l.largeRun(from, maxBytes, limit)
	if run.length == 0 {
		return Summed{}, nil
	}
	s, err := l.Read(from, int(run.length), run.next, true)
	if err != nil || s.Length != int64(run.length) || l.Generation() != generation { // damaged, or changed meanwhile
		s.Release()
		return Summed{}, err
	}
	return Summed{s, run.crc}, nil
}

// largeRun returns the consecutive batches that ReadLarge sends, described as a single batch.
func (l *Log) largeRun(from kafka.Offset, maxBytes int, limit kafka.Offset) (run batchPlace, generation uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for run.next = from; ; {
		b, ok := l.mu.recent.find(run.next)
		switch {
		case !ok || b.offset != run.next || b.next > limit || b.length < largeBatch:
			return run, l.mu.generation
		case run.length == 0:
			run = b
		case b.base != run.base || int(run.length)+int(b.length) > maxBytes:
			return run, l.mu.generation
		default:
			run.next, run.length, run.crc = b.next, run.length+b.length, crc32c.Combine(run.crc, b.crc, int64(b.length))
		}
	}
}
