package log

import (
	"fmt"
	"sort"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// A log also opens if files with synced records are missing or too short. The missing records
// become a damaged range. For sealed segments, see damage_holes.go.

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
	// Once the file has its size again, only the file "damage" tells a later start to look at it.
	if _, err := l.o.FS.Stat(l.damagePath()); notExist(err) {
		d := Damage{Length: synced, First: s.base, End: l.mu.end, Reason: broken.Reason}
		l.mu.damageFile = encodeDamage([]damageIn{{s.base, d}}, l.mu.generation)
		if err := l.replaceFile(l.damagePath(), l.mu.damageFile); err != nil {
			return 0, err
		}
	}
	return size, file.Truncate(synced)
}

// lost marks a sealed segment whose file is missing: the whole segment becomes one damaged range.
func (s *segment) lost(end kafka.Offset, reason string) {
	s.loaded, s.end = true, end
	s.damaged = []Damage{{File: s.data.path, First: s.base, End: end, Reason: reason}}
}

// ensureFile creates the file of the active segment if it is missing.
func (l *Log) ensureFile(s *segment) error {
	for _, h := range []*handle{&s.data.handle, &s.indexFile} {
		if _, err := l.o.FS.Stat(h.path); notExist(err) {
			h.forget() // an open file would take the appends, although it has no name
		}
	}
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
// the index interval as damaged and returns true, so that the scan can skip it.
func (l *Log) pass(s *segment, err error) bool {
	broken := corruptionOf(err)
	if broken == nil || broken.File != s.data.path {
		return false
	}
	generation := l.Generation()
	d := l.intervalAt(s, broken.Position)
	d.File, d.Reason = s.data.path, broken.Error()
	d.unreadable = broken.unreadable
	if !l.addDamage(s, generation, d) {
		return false
	}
	l.o.Found(d)
	return true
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
