package log

import (
	"fmt"
	"slices"
	"sort"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// A log also opens if files with synced records are missing or too short. The missing records
// become a damaged range.
//
// If the data file of a sealed segment is missing, its index is kept as evidence, so that later
// starts notice the loss, too. If all files are missing, an empty index is written for that
// purpose.

// restore returns the base offsets of all segments, including those whose file is missing. lost
// lists only the missing ones.
func (l *Log) restore(c *Checkpoint, names []string, bases []kafka.Offset) (all, lost []kafka.Offset, err error) {
	if c.EndOffset <= c.LogStart {
		return bases, nil, nil
	}
	if len(names) == 0 && c.Segment > c.LogStart {
		lost = append(lost, c.LogStart)
	}
	for _, name := range names {
		base, ok := parseName(name, indexSuffix)
		if !ok || base >= c.Segment {
			continue
		}
		// An index below the log's start may be left over from a deletion.
		if i, there := slices.BinarySearch(bases, base); !there && (i == len(bases) || bases[i] > c.LogStart) {
			lost = append(lost, base)
		}
	}
	if l.o.ReadOnly && len(lost) > 0 {
		return nil, nil, l.missing(lost[0], "file missing")
	}
	if len(names) == 0 && len(lost) > 0 {
		if err := l.markLost(lost[0]); err != nil {
			return nil, nil, err
		}
	}
	all = append(slices.Clone(bases), lost...)
	if c.Position > 0 && !slices.Contains(bases, c.Segment) {
		if err := l.restoreActive(c); err != nil {
			return nil, nil, err
		}
		all = append(all, c.Segment)
	}
	slices.Sort(all)
	return all, lost, nil
}

func (l *Log) missing(base kafka.Offset, reason string) error {
	return &Corruption{File: l.finalPath(base, dataSuffix), Offset: base, Reason: reason}
}

// restoreActive creates the missing file of the checkpoint's segment, because later appends refer
// to positions in that file.
func (l *Log) restoreActive(c *Checkpoint) error {
	broken := l.missing(c.Segment, fmt.Sprintf("file missing, but %d bytes were synced", c.Position))
	if l.o.ReadOnly {
		return broken
	}
	l.o.Logger.Error("a segment with synced records is missing", "partition", l.o.Name, "error", broken)
	if err := l.makeDir(); err != nil {
		return err
	}
	file, err := l.o.FS.Create(l.finalPath(c.Segment, dataSuffix))
	if err != nil {
		return err
	}
	return file.Close()
}

// extend grows the file of the active segment to its synced size, because later appends refer to
// positions in that file. It returns the number of synced bytes that were present.
func (l *Log) extend(s *segment, file vfs.File, size, synced int64) (int64, error) {
	if size >= synced {
		return synced, nil
	}
	broken := &Corruption{File: s.data.path, Position: size, Offset: s.base, Reason: fmt.Sprintf("file has %d bytes, but %d were synced", size, synced)}
	if l.o.ReadOnly {
		return 0, broken
	}
	l.o.Logger.Error("a segment lacks synced records", "partition", l.o.Name, "error", broken)
	return size, file.Truncate(synced)
}

// markLost writes an index without entries for a segment whose files are all missing.
func (l *Log) markLost(base kafka.Offset) error {
	if err := l.makeDir(); err != nil {
		return err
	}
	return vfs.ReplaceFile(l.o.FS, l.finalPath(base, indexSuffix), appendIndexHeader(nil, base))
}

// lost marks a sealed segment whose file is missing: the whole segment becomes one damaged range.
func (s *segment) lost(end kafka.Offset) {
	s.loaded, s.end = true, end
	s.damaged = []Damage{{File: s.data.path, First: s.base, End: end, Reason: "file missing"}}
}

// ensureFile creates the file of the active segment if it is missing.
func (l *Log) ensureFile(s *segment) error {
	_, err := s.data.acquire()
	if notExist(err) {
		_, err = s.data.create(true)
		l.mu.Lock()
		s.changes++
		l.mu.Unlock()
	}
	if err == nil {
		s.data.release()
	}
	return err
}

// pass handles the error of a scan. If err reports damage in the segment's data file, pass marks
// the index interval as damaged, and returns its start and true, so that the scan can skip it.
func (l *Log) pass(s *segment, err error) (place, bool) {
	broken := corruptionOf(err)
	if broken == nil || broken.File != s.data.path {
		return place{}, false
	}
	generation := l.Generation()
	d := l.intervalAt(s, broken.Position)
	d.File, d.Reason = s.data.path, broken.Error()
	return place{s, d.Position, s.base}, l.addDamage(s, generation, d)
}

// intervalAt returns the index interval that contains a position; the whole segment if the index
// has no such interval.
func (l *Log) intervalAt(s *segment, position int64) Damage {
	l.mu.Lock()
	open, size, end, n := s.index.open, s.size, s.end, s.index.written+len(s.index.tail)
	l.mu.Unlock()
	if open.length > 0 && position >= open.start {
		return Damage{Position: open.start, Length: size - open.start, First: open.base, End: end}
	}
	valid := true
	at := func(i int) entry {
		e, ok, err := l.entryAt(s, i)
		valid = valid && ok && err == nil
		return e
	}
	d := Damage{Length: size, First: s.base, End: end}
	i := sort.Search(n, func(i int) bool { return int64(at(i).position) > position }) - 1
	if i < 0 || !valid {
		return d
	}
	e := at(i)
	next := end
	switch {
	case i+1 < n:
		next = s.base + kafka.Offset(at(i+1).base)
	case open.length > 0:
		next = open.base
	}
	if !valid || position >= e.end() {
		return d
	}
	return Damage{Position: int64(e.position), Length: int64(e.length), First: s.base + kafka.Offset(e.base), End: next}
}

// checkSize detects a sealed segment that has lost its last batches, which would otherwise look
// like a gap left by compaction. The evidence is an index entry beyond the end of the file. entries
// is the number of entries within the file.
func (l *Log) checkSize(s *segment, size int64, entries int) error {
	file, err := s.indexFile.acquire()
	if notExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	e, err := readEntry(s, file, entries, make([]byte, indexEntrySize))
	s.indexFile.release()
	if err != nil { // there is no further entry
		return nil
	}
	l.mu.Lock()
	end, intervalBytes := s.end, l.mu.config.IndexIntervalBytes
	l.mu.Unlock()
	built, err := l.buildIndex(s, size, intervalBytes)
	if err != nil || built.end >= end {
		return err
	}
	return &Corruption{
		File: s.data.path, Position: size, Offset: built.end,
		Reason: fmt.Sprintf("file has %d bytes, but its index describes at least %d", size, e.end()),
	}
}
