package log

import (
	"errors"
	"io/fs"
	"math"
	"slices"
	"strings"

	"chronik/internal/base/record"
)

// A read error says nothing about the bytes: a cable, a controller or a file system after a failed
// write can cause one that passes. So such ranges are read again, when the log is opened and while
// it is in use, and are served once their bytes prove intact.
//
// The log may have skipped the range meanwhile. Suppose that it has the marker of a transaction.
// That transaction would then stay open in the state of the producers and in every later snapshot,
// so the state is derived again, as for a replaced segment (damage_replace_state.go).

// cannotRead is the reason of a read error.
const cannotRead = "the disk cannot read it"

// unreadableFlag is Damage.unreadable in the file "damage".
const unreadableFlag = 8

// storedUnreadable decodes that flag. Releases up to 0.16.0 store only the reason.
func storedUnreadable(flags uint32, reason string) bool {
	return flags&unreadableFlag != 0 || strings.Contains(reason, cannotRead)
}

// unreadable reports whether err is the damage that a failed read causes.
func unreadable(err error) bool {
	broken := corruptionOf(err)
	return broken != nil && broken.unreadable
}

// intactRange is a damaged range whose bytes have proven intact.
type intactRange struct {
	s *segment
	d Damage
	// If recovery has given the range an index entry without a checksum, batches describes the
	// range, and ordinal is the number of that entry.
	batches *segment
	ordinal int
}

// Readmittable reports whether Readmit has work. It may run concurrently with appends.
func (l *Log) Readmittable() bool { return len(l.findIntact()) > 0 }

// Readmit ends the damage of the ranges that could not be read, and are intact. The caller
// serializes it with appends and other changes.
func (l *Log) Readmit() error {
	l.cleaning <- struct{}{}
	defer func() { <-l.cleaning }()
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	if err := l.usable(false); err != nil {
		return err
	}
	if err := l.readmit(); err != nil {
		return err
	}
	return l.writeDamage()
}

// readmit implements Readmit, and derives the state after the ranges that Open has found intact.
// The caller holds l.maintenance, and writes the file "damage" afterwards, so that a crash repeats
// all of it.
func (l *Log) readmit() error {
	defer l.keepUnderived()
	for _, r := range l.findIntact() {
		if r.batches != nil {
			if err := l.completeEntry(&r); err != nil {
				return err
			}
		}
		l.mu.Lock()
		r.s.damaged = slices.DeleteFunc(slices.Clone(r.s.damaged), func(d Damage) bool { return d == r.d })
		l.mu.recent.clear() // it lacks the batches that replay has skipped, as if they were a gap
		l.mu.hints.clear()
		l.mu.Unlock()
		l.noteIntact(r.s, r.d)
	}
	for _, s := range l.allSegments() {
		if len(s.skipped) == 0 {
			continue
		}
		err := l.deriveFrom(s)
		if errors.As(err, new(*fs.PathError)) {
			return err
		}
		if err != nil { // such as earlier damage, whose repair derives the state
			l.o.Logger.Warn("the producers and transactions of a range that is intact again remain unknown",
				"partition", l.o.Name, "file", s.data.path, "error", err)
		}
		s.skipped = nil
	}
	return nil
}

// keepUnderived marks the ranges as damaged again whose state an error has left unknown.
func (l *Log) keepUnderived() {
	for _, s := range l.allSegments() {
		for _, d := range s.skipped {
			d.File = s.data.path
			l.addDamage(s, l.Generation(), d)
		}
		s.skipped = nil
	}
}

// noteIntact logs the end of a damaged range, and schedules deriveFrom if the range was skipped.
func (l *Log) noteIntact(s *segment, d Damage) {
	l.o.Logger.Info("a damaged range is intact again", "partition", l.o.Name,
		"file", s.data.path, "firstOffset", int64(d.First), "endOffset", int64(d.End))
	if !d.Mendable {
		s.skipped = append(s.skipped, d)
	}
}

// findIntact reads the ranges again that have had a read error or have no checksum. Other ranges
// wait for the next start, which also compares the files with each other.
func (l *Log) findIntact() (found []intactRange) {
	for _, s := range l.allSegments() {
		l.mu.Lock()
		damaged, unindexed := s.damaged, s.unindexedLocked()
		l.mu.Unlock()
		for _, d := range damaged {
			r := intactRange{s: s, d: d}
			if !d.Differs && d.Length > 0 && !unindexed && l.provesIntact(&r) {
				found = append(found, r)
			}
		}
	}
	return found
}

func (l *Log) provesIntact(r *intactRange) bool {
	_, ordinal, err := l.searchIndexOnce(r.s, func(e entry) bool { return int64(e.position) <= r.d.Position })
	if err != nil || ordinal < 0 {
		return false
	}
	e, closed, err := l.entryAt(r.s, ordinal)
	if err != nil {
		return false
	}
	if closed && e.crc == 0 && int64(e.position) == r.d.Position && int64(e.length) == r.d.Length {
		r.batches, r.ordinal = l.proveUnindexed(r.s, r.d), ordinal
		return r.batches != nil
	}
	return r.d.unreadable && l.checkIn(r.s, r.d.First, r.d.End) == nil
}

// proveUnindexed describes the batches of a range as one index interval; nil unless they are all
// intact, and end where the range does.
func (l *Log) proveUnindexed(s *segment, d Damage) *segment {
	file, err := s.data.acquire()
	if err != nil {
		return nil
	}
	defer s.data.release()
	r := l.readUnindexed(place{s, d.Position, d.First}, file, d.Position+d.Length, d.End)
	defer r.close()
	batches := &segment{maxTimestamp: record.NoTimestamp}
	for {
		b, _, err := r.nextProven()
		if err != nil {
			return nil
		}
		if b == nil {
			break
		}
		batches.addLocked(b, crcOfBatch(b), math.MaxInt64)
	}
	if batches.end != d.End {
		return nil
	}
	return batches
}

// completeEntry writes the checksum of an intact range into its index entry, and its timestamps
// into that and the later entries.
func (l *Log) completeEntry(r *intactRange) error {
	s, proven := r.s, r.batches
	if _, err := l.flushIndex(s, nil); err != nil {
		return err
	}
	l.indexing <- struct{}{}
	defer func() { <-l.indexing }()
	l.mu.Lock()
	n := s.index.written - r.ordinal
	l.mu.Unlock()
	file, err := s.indexFile.acquire()
	if err != nil {
		return err
	}
	defer s.indexFile.releaseDirty()
	stored, err := readEntries(s, file, r.ordinal, n, make([]byte, n*indexEntrySize))
	if err != nil {
		return err
	}
	var e entry
	var completed []byte
	for i := range n {
		if e, err = entryIn(s, stored[i*indexEntrySize:], r.ordinal+i); err != nil {
			return err
		}
		if i == 0 {
			e.base, e.crc = uint32(proven.index.open.base-s.base), proven.index.open.crc
		}
		if proven.maxTimestamp > e.maxTimestamp {
			e.maxTimestamp, e.maxOffset = proven.maxTimestamp, uint32(proven.maxOffset-s.base)
		}
		completed = e.append(completed, s.base, r.ordinal+i)
	}
	if _, err := file.WriteAt(completed, indexHeaderSize+int64(r.ordinal)*indexEntrySize); err != nil {
		return err
	}
	l.mu.Lock()
	s.index.lastCRC, s.rollKnown = e.crc, false
	if proven.maxTimestamp > s.maxTimestamp {
		s.maxTimestamp, s.maxOffset = proven.maxTimestamp, proven.maxOffset
	}
	l.mu.Unlock()
	_, err = s.indexFile.sync()
	return err
}

// deriveFrom derives the state of the producers and the aborted transactions again, from a segment
// on. The caller holds l.maintenance.
func (l *Log) deriveFrom(s *segment) error {
	l.mu.Lock()
	r := l.newReplacementLocked(s)
	// Without transactions, only a producer's last batches matter. They are not worth reading a
	// long log for.
	old := slices.Index(l.mu.segments, s) < len(l.mu.segments)-2
	needless := old && !l.mu.transactions || r.start == s.end
	l.mu.Unlock()
	if needless {
		return nil
	}
	if err := r.deriveBefore(); err != nil {
		return err
	}
	r.state.to = r.start
	if err := r.deriveAfter(true); err != nil {
		return err
	}
	return r.saveDerived()
}
