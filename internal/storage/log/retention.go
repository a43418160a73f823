package log

import (
	"cmp"
	"fmt"
	"math"
	"path"
	"slices"
	"sort"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wall"
)

// SetLogStart raises the log's start; nothing below it is served. An offset at or below the current
// start is ignored, one above the end is OFFSET_OUT_OF_RANGE. Call DropBelowLogStart once the
// change is durable.
func (l *Log) SetLogStart(offset kafka.Offset) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usableLocked(true); err != nil {
		return err
	}
	if offset > l.mu.end {
		return kafka.ErrOffsetOutOfRange.With("log start %d of %s is above its end %d", offset, l.o.Name, l.mu.end)
	}
	if offset <= l.mu.logStart {
		return nil
	}
	defer l.assertInOrderLocked(l.inOrderLocked(), "a new start")
	l.mu.logStart = offset
	l.mu.epochsDirty = l.mu.epochs.truncateStart(offset) || l.mu.epochsDirty
	l.mu.producers.replicatedTo(offset)
	return nil
}

// DropBelowLogStart deletes the segments completely below the log's start, except the active one,
// and returns the bytes freed. Readers keep the files open until they are done.
func (l *Log) DropBelowLogStart() (int64, error) {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	if err := l.usableLocked(false); err != nil {
		l.mu.Unlock()
		return 0, err
	}
	n := 0
	var freed int64
	for n < len(l.mu.segments)-1 && l.mu.segments[n].end <= l.mu.logStart {
		freed += l.mu.segments[n].size
		n++
	}
	gone := l.mu.segments[:n]
	if n > 0 {
		if err := l.spliceLocked(0, n); err != nil {
			l.mu.Unlock()
			return 0, err
		}
		if first := l.mu.segments[0]; l.mu.synced.Segment < first.base {
			l.mu.synced.Segment, l.mu.synced.Position, l.mu.synced.EndOffset = first.base, 0, first.base
		}
	}
	l.mu.Unlock()
	for _, s := range gone {
		if err := l.retry(func() error { return l.unlink(s) }); err != nil {
			return 0, fmt.Errorf("delete segment of %s at offset %d: %w", l.o.Name, s.base, err)
		}
	}
	_ = l.pruneSnapshots() // the next call tries again
	return freed, nil
}

// RetentionStart returns the offset at which the log should start after retention. It drops the
// oldest segments that exceed the retention time (milliseconds) or the size of the log (bytes);
// negative values mean no limit. Only segments that end at or below limit, the high watermark,
// count. now is wall-clock time.
//
// The result is the current start if nothing is to be deleted. If it is the log's end, the active
// segment is included: call Roll before DropBelowLogStart.
func (l *Log) RetentionStart(now time.Time, retention, bytes int64, limit kafka.Offset) (kafka.Offset, error) {
	l.mu.Lock()
	start := l.mu.logStart
	segments := slices.Clone(l.mu.segments)
	excess := int64(0)
	for _, s := range segments {
		excess += s.size
	}
	l.mu.Unlock()
	excess -= bytes
	for _, s := range segments {
		if err := l.load(s); err != nil {
			return start, err
		}
		l.mu.Lock()
		size, end := s.size, s.end
		l.mu.Unlock()
		if end > limit {
			break
		}
		// An empty segment is the newest one, or has lost its records. Retention deletes it only
		// together with the next segment.
		if size == 0 {
			continue
		}
		old := retention >= 0 && now.UnixMilli()-l.lastTime(s) > retention
		many := bytes >= 0 && excess >= size
		if !old && !many {
			break
		}
		excess -= size
		start = max(start, end)
	}
	return start, nil
}

// ExactRetentionStart is like RetentionStart, but also drops records from the first segment that
// stays: those before the first one that is young enough, and those beyond the size.
func (l *Log) ExactRetentionStart(now time.Time, retention, bytes int64, limit kafka.Offset) (kafka.Offset, error) {
	start, err := l.RetentionStart(now, retention, bytes, limit)
	if err != nil {
		return start, err
	}
	l.mu.Lock()
	var s *segment
	if i := l.segmentIndexLocked(start); i >= 0 && l.mu.segments[i].size > 0 && len(l.mu.segments[i].damaged) == 0 {
		s = l.mu.segments[i]
		limit = min(limit, s.end)
	}
	l.mu.Unlock()
	if s == nil || limit <= start {
		return start, nil
	}
	exact := start
	if bytes >= 0 {
		exact = l.startOfLast(bytes, start, limit)
	}
	if retention >= 0 && retention < now.UnixMilli() && l.timed(s) {
		young, found, err := l.repeatSearch(func() (kafka.TimestampOffset, bool, error) {
			return l.offsetForTimestamp(start, now.UnixMilli()-retention, limit)
		})
		if err != nil {
			return start, err
		}
		if !found {
			young.Offset = limit
		}
		exact = max(exact, young.Offset)
	}
	return l.afterLastRecord(start, exact)
}

// afterLastRecord returns the offset after the last record in [from, to), or from if there is none.
// Retention must not pass a gap that compaction has left. Suppose that offsets 0 to 99 are gone and
// a group has committed 40. With a start of 100, it would be reset although it has missed nothing.
func (l *Log) afterLastRecord(from, to kafka.Offset) (kafka.Offset, error) {
	var failed error
	noneFrom := func(offset kafka.Offset) bool {
		_, found, err := l.repeatSearch(func() (kafka.TimestampOffset, bool, error) {
			return l.offsetForTimestamp(offset, math.MinInt64, to)
		})
		failed = cmp.Or(failed, err)
		return !found
	}
	if to == from || !noneFrom(to-1) {
		return to, nil
	}
	n := sort.Search(int(to-from), func(i int) bool { return noneFrom(from + kafka.Offset(i)) })
	return from + kafka.Offset(n), failed
}

// startOfLast returns the highest offset in [from, to] from which on the log has at least that many
// bytes, or from. The records of a batch count as equally large.
func (l *Log) startOfLast(bytes int64, from, to kafka.Offset) kafka.Offset {
	// below returns the first offset from which on the log has fewer bytes than size, or to.
	below := func(size int64) (kafka.Offset, int64) {
		offset := from + kafka.Offset(sort.Search(int(to-from), func(i int) bool {
			_, rest := l.SplitSize(from + kafka.Offset(i))
			return rest < size
		}))
		_, rest := l.SplitSize(offset)
		return offset, rest
	}
	end, after := below(bytes)
	if end == from || after >= bytes {
		return end
	}
	_, with := l.SplitSize(end - 1) // with the batch in which the size is reached
	if with < bytes {               // a read has failed
		return from
	}
	first, _ := below(with + 1)
	first = min(first, end)
	return first + kafka.Offset(float64(end-first)*float64(with-bytes)/float64(with-after))
}

// lastTime returns the time from which retention counts the age of a loaded segment, in
// milliseconds: its largest timestamp. If its first batch has no timestamp, the file's modification
// time is used if that is later.
func (l *Log) lastTime(s *segment) int64 {
	l.mu.Lock()
	largest := s.maxTimestamp
	l.mu.Unlock()
	if largest >= 0 && l.timed(s) {
		return largest
	}
	info, err := l.o.FS.Stat(s.data.path)
	if err != nil { // the segment was deleted or replaced meanwhile
		return wall.Now(l.o.Clock).UnixMilli()
	}
	return max(largest, info.Modified.Add(wall.Behind(l.o.Clock)).UnixMilli())
}

// timed reports whether the first batch of a segment has a timestamp. It also returns true if the
// batch cannot be read.
func (l *Log) timed(s *segment) bool {
	if l.loadRollTimestamp(s) != nil {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return s.rollTimestamp >= 0
}

// Oldest describes the oldest segment of a log.
type Oldest struct {
	End   kafka.Offset // the offset after the segment's last record
	Bytes int64
	Time  int64 // the largest timestamp in milliseconds; the file's modification time if no record has one
}

// OldestOf describes the oldest segment of a log that is not open. ok is false if the log must be
// opened to find out.
func OldestOf(fsys vfs.FS, dir string, c *Checkpoint) (o Oldest, ok bool) {
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return o, false
	}
	var bases []kafka.Offset
	for _, name := range names { // the names are sorted, so the oldest segment comes first
		if base, ok := parseName(name, dataSuffix); ok && base <= c.Segment {
			bases = append(bases, base)
		}
	}
	i, there := slices.BinarySearch(bases, c.LogStart)
	if !there {
		i-- // the oldest segment begins below the log's start
	}
	if i < 0 {
		return o, false
	}
	base, active := bases[i], i == len(bases)-1
	if active && base != c.Segment {
		return o, false
	}
	info, err := fsys.Stat(path.Join(dir, fileName(base, dataSuffix)))
	if err != nil {
		return o, false
	}
	o = Oldest{End: c.EndOffset, Bytes: c.Position}
	if !active {
		o = Oldest{End: bases[i+1], Bytes: info.Size}
	}
	if o.Time, ok = largestTimestamp(fsys, path.Join(dir, fileName(base, indexSuffix)), base, o.Bytes); ok && o.Time < 0 {
		o.Time = info.Modified.UnixMilli()
	}
	return o, ok
}

// largestTimestamp returns the largest timestamp of a segment from the last entry of its index;
// false if that entry does not end where the segment does.
func largestTimestamp(fsys vfs.FS, name string, base kafka.Offset, size int64) (millis int64, ok bool) {
	file, err := fsys.Open(name)
	if err != nil {
		return 0, false
	}
	defer func() { _ = file.Close() }()
	bytes, err := file.Size()
	n := int((bytes - indexHeaderSize) / indexEntrySize)
	if err != nil || n < 1 {
		return 0, false
	}
	var b [indexEntrySize]byte
	if _, err := file.ReadAt(b[:], indexHeaderSize+int64(n-1)*indexEntrySize); err != nil {
		return 0, false
	}
	e, ok := parseEntry(b[:], base, n-1)
	return e.maxTimestamp, ok && e.end() == size
}
