package log

import (
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// The names of the files say where each segment begins, but not where it ends. So Open compares the
// end of each sealed segment's last batch with the start of the next segment. Offsets in between
// are a gap if compaction has removed their records, and a hole if a file is missing or too short.
//
// Suppose that segment 0 has batches up to 100, and the next file is segment 200. Offsets 100 to
// 199 are a hole if any of this holds:
//
//   - The index of a segment between them is left, or that of segment 0 describes more bytes.
//   - The list of segments says that a batch ends between them (segment_list.go).
//   - The file that would tell is lost. The list was written before segment 200 began, or is
//     missing although the checkpoint knows it. Or a log has no record of gaps, but has lost small
//     files, as its missing leader epochs show.
//   - The log was never compacted and has received no gaps (cleanerState.gaps), and its topic is
//     not compacted. The last condition is for earlier releases, which did not record received
//     gaps.
//
// A hole becomes a segment without a file, which is damaged as a whole. An index without entries
// marks it for later starts. Holes of the last two kinds are only presumed; see
// damage_holes_accept.go.

// Gaps says whether the topic's configuration explains gaps that the log has no record of.
type Gaps int8

// The values of Config.Gaps.
const (
	GapsUnknown  Gaps = iota // the configuration is not known yet
	GapsExpected             // the topic is compacted
	GapsAreHoles
)

// offsets is the range [from, to).
type offsets struct{ from, to kafka.Offset }

// survey is the evidence of the segments that a log should have.
type survey struct {
	l     *Log
	c     *Checkpoint
	names []string // sorted
	list  segmentList
	// absent has the base offsets of the segments that have an index or are listed, but have no
	// data file, ascending.
	absent []kafka.Offset
}

func (v *survey) has(name string) bool {
	_, there := slices.BinarySearch(v.names, name)
	return there
}

// findHoles checks the sealed segments, and adds a damaged segment for each hole.
func (l *Log) findHoles(names []string, list segmentList) error {
	c := l.o.Checkpoint
	if c == nil || c.EndOffset <= c.LogStart {
		return nil
	}
	v := survey{l: l, c: c, names: names, list: list}
	v.findAbsent()
	present := slices.Clone(l.mu.segments)
	startOf := func(i int) kafka.Offset {
		if i < len(present) {
			return present[i].base
		}
		return c.Segment
	}
	if err := v.judge(offsets{c.LogStart, startOf(0)}, true, ""); err != nil {
		return err
	}
	for i, s := range present {
		next, size := startOf(i+1), s.size
		reach, short, err := v.measure(s, next)
		if err != nil {
			return err
		}
		if reach > next {
			err = v.overlap(present[i:], reach)
		} else if by, replaced := v.replacedBy(s, offsets{reach, next}, short != "", s.size < size); replaced {
			err = l.distrustReplaced(s, by)
		} else {
			err = v.judge(offsets{reach, next}, false, short)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (v *survey) findAbsent() {
	for _, name := range v.names {
		if base, ok := parseName(name, indexSuffix); ok {
			v.absent = append(v.absent, base)
		}
	}
	for _, e := range v.list.segments {
		v.absent = append(v.absent, e.base)
	}
	slices.Sort(v.absent)
	v.absent = slices.DeleteFunc(slices.Compact(v.absent), func(base kafka.Offset) bool { return v.has(SegmentName(base)) })
}

// measure returns the offset after the last batch of a sealed segment. If the file has lost its
// end, short is the evidence, and the segment is cut down to its intact batches.
func (v *survey) measure(s *segment, next kafka.Offset) (reach kafka.Offset, short string, err error) {
	e, isListed := v.list.find(s.base)
	isListed = isListed && e.size == s.size
	if v.l.mu.cleaner.gaps && v.list.precedesHole(s.base, next) {
		isListed = false // both may be from before the compaction that has merged the missing segment
	}
	// A compacted segment often has the size of its predecessor of the same name.
	if isListed && e.reach == next && !v.l.mu.cleaner.gaps {
		s.reach = next
	} else if short, err = v.l.measure(s, next, isListed); err != nil {
		return 0, "", err
	}
	if isListed && e.reach == s.reach && e.proven {
		s.proof.listed, s.proof.sum = true, e.aborted
	}
	if isListed && e.reach == s.reach && e.snapshot {
		v.checkSnapshot(next)
	}
	if s.reach > 0 || s.size == 0 {
		return max(s.reach, s.base), short, nil
	}
	// The last batches are damaged. Reads refuse them, up to the next segment that is known.
	if i, _ := slices.BinarySearch(v.absent, s.base); i < len(v.absent) {
		return min(v.absent[i], next), "", nil
	}
	return next, "", nil
}

// checkSnapshot notes that a listed snapshot is missing. After a crash, the list may be from before
// its removal.
func (v *survey) checkSnapshot(offset kafka.Offset) {
	if v.l.o.ReadOnly && !v.l.o.Unclean && offset > v.c.LogStart && !v.has(fileName(offset, snapshotSuffix)) {
		v.l.derivedFault(v.l.snapshotPath(offset), "file missing")
	}
}

// measure sets s.reach, unless the last batches are damaged. See survey.measure. isListed says that
// the file has the size that is listed, so that the index is at fault if the two disagree.
func (l *Log) measure(s *segment, next kafka.Offset, isListed bool) (short string, err error) {
	written, last, err := l.readIndexEnd(s, s.size)
	if err != nil && corruptionOf(err) == nil {
		return "", err
	}
	longer := false
	if err == nil && !isListed {
		if longer, err = hasEntry(s, written); err != nil {
			return "", err
		}
	}
	file, err := s.data.acquire()
	if err != nil {
		return "", err
	}
	defer s.data.release()
	complete := written > 0 && last.end() == s.size
	if complete && lastHeader(s, file, &last).next == next { // a changed offset would not fit
		s.reach = next
		return "", nil
	}
	kept := &segment{base: s.base, end: s.base, maxTimestamp: record.NoTimestamp, maxOffset: s.base}
	if written > 0 {
		end, err := l.verifyInterval(s, file, &last, nil)
		switch {
		case err == nil:
			kept.size, kept.end = last.end(), end
			kept.index = indexState{written: written, open: interval{start: last.end()}}
			kept.maxTimestamp, kept.maxOffset = last.maxTimestamp, s.base+kafka.Offset(last.maxOffset)
		case corruptionOf(err) == nil:
			return "", err
		case complete && !longer:
			return "", nil
		case !isListed:
			return "", l.distrust(s, "the segment does not fit its index: one of them is an old copy")
		}
	}
	return l.measureRest(s, file, kept, next, longer)
}

// measureRest adds the batches that have no index entry to kept, up to the first damaged one.
// longer says that the index describes more bytes than the file has.
func (l *Log) measureRest(s *segment, file vfs.File, kept *segment, next kafka.Offset, longer bool) (short string, err error) {
	r := l.readUnindexed(place{s, kept.size, kept.end}, file, s.size, noLimit)
	defer r.close()
	b, _, err := r.nextProven()
	for ; err == nil && b != nil; b, _, err = r.nextProven() {
		kept.addLocked(b, crcOfBatch(b), l.mu.config.IndexIntervalBytes)
	}
	if err != nil && corruptionOf(err) == nil {
		return "", err
	}
	s.reach = kept.end
	switch {
	case longer && kept.end < next:
		short = fmt.Sprintf("%s has %d bytes, but its index describes more", SegmentName(s.base), s.size)
	case err != nil:
		short = fmt.Sprintf("%s has no valid batch at byte %d", SegmentName(s.base), kept.size)
	default:
		return "", nil // only the index is wrong, and load rebuilds it
	}
	kept.closeIntervalLocked()
	s.size, s.index = kept.size, kept.index
	s.loaded, s.short = true, true
	s.maxTimestamp, s.maxOffset = kept.maxTimestamp, kept.maxOffset
	return short, nil
}

// hasEntry reports whether the index file has a valid entry with the given number.
func hasEntry(s *segment, ordinal int) (bool, error) {
	file, err := s.indexFile.acquire()
	if notExist(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer s.indexFile.release()
	_, err = readEntry(s, file, ordinal, make([]byte, indexEntrySize))
	return err == nil, nil
}

// header holds fields of a batch header.
type header struct {
	base, next kafka.Offset
	epoch      kafka.LeaderEpoch
}

// lastHeader returns the last batch header of an index interval, which is not verified; the zero
// value if the headers cannot be read.
func lastHeader(s *segment, file vfs.File, e *entry) (last header) {
	sc := newScanner(s.data.path, file, int64(e.position), e.end(), s.base+kafka.Offset(e.base))
	defer sc.close()
	for {
		b, _, err := sc.next()
		if err != nil {
			return header{}
		}
		if b == nil {
			return last
		}
		last = header{b.BaseOffset(), b.NextOffset(), b.LeaderEpoch()}
	}
}

// judge decides whether the offsets before a segment, for which the log has no batch, are a hole.
// first says that no segment precedes them. short is the evidence from the preceding segment.
func (v *survey) judge(gap offsets, first bool, short string) error {
	l := v.l
	if gap.to <= max(gap.from, v.c.LogStart) {
		return nil
	}
	// Of the absent segments that begin below the log's start, only the last one has records above
	// it. The others are left over from a deletion.
	i, _ := slices.BinarySearch(v.absent, v.c.LogStart+1)
	if first && i > 0 && v.has(fileName(v.absent[i-1], indexSuffix)) {
		gap.from = v.absent[i-1]
	}
	bases := slices.DeleteFunc(slices.Clone(v.absent), func(base kafka.Offset) bool { return base < gap.from || base >= gap.to })
	why := absence{reason: "file missing"}
	switch {
	case short != "":
		why.reason = short
	case slices.ContainsFunc(bases, func(base kafka.Offset) bool { return v.has(fileName(base, indexSuffix)) }):
	case slices.ContainsFunc(v.list.segments, func(e listed) bool { return e.reach > max(gap.from, v.c.LogStart) && e.reach <= gap.to }):
		why.reason = "file missing or too short: the list of segments has these offsets"
	case v.list.below < gap.to && (gap.to <= v.c.Listed || !first && v.list.below > 0):
		why = witnessLost
	case l.mu.cleaner.gaps:
		return nil
	case v.has(epochsName): // it is synced with the first sealed segment, so its absence shows a loss
		l.mu.unexplained = append(l.mu.unexplained, gap)
		return nil
	case len(segmentBases(v.names)) > 0:
		why = witnessLost
	}
	if l.o.ReadOnly {
		return l.holeError(gap, why)
	}
	for _, base := range bases {
		if base > gap.from {
			l.addHoleLocked(offsets{gap.from, base}, why)
			gap.from = base
		}
	}
	l.addHoleLocked(gap, why)
	return nil
}

func (l *Log) holeError(hole offsets, why absence) *Corruption {
	return &Corruption{
		File: l.finalPath(hole.from, dataSuffix), Offset: hole.from,
		Reason: fmt.Sprintf("offsets %d to %d are lost: %s", hole.from, hole.to-1, why.reason),
	}
}

// addHoleLocked adds a segment for a hole, and returns its damage.
func (l *Log) addHoleLocked(hole offsets, why absence) Damage {
	i := l.segmentIndexLocked(hole.from)
	at, s := i+1, l.newSegment(hole.from)
	switch {
	case i < 0:
	case l.mu.segments[i].base < hole.from:
		l.mu.segments[i].end = hole.from
	default: // a segment that has lost all its batches becomes the hole
		at, s = i, l.mu.segments[i]
	}
	s.lost(hole.to, why.reason)
	s.damaged[0].doubt = why.doubt
	if i == len(l.mu.segments)-1 {
		s.end = l.mu.end
	}
	_ = l.spliceLocked(at, i+1, s) // after an error, the log has failed
	l.mu.unsaved = true
	return s.damaged[0]
}

// overlap handles a segment whose batches reach into the following ones. One of them is an older
// copy, or has returned after compaction had replaced it. Nothing shows which, so none is served.
func (v *survey) overlap(segments []*segment, reach kafka.Offset) error {
	first := segments[0]
	reason := fmt.Sprintf("%s ends at offset %d, but the next segment begins at %d: one of them is an old copy",
		SegmentName(first.base), reach, min(first.end, v.c.Segment))
	for _, s := range segments {
		if s.base >= reach {
			break
		}
		if err := v.l.distrust(s, reason); err != nil {
			return err
		}
	}
	return nil
}

// distrust marks a whole segment as damaged while the log is opened.
func (l *Log) distrust(s *segment, reason string) error {
	if l.o.ReadOnly {
		return &Corruption{File: s.data.path, Offset: s.base, Reason: reason}
	}
	s.loaded = true
	s.damaged = []Damage{{File: s.data.path, Length: s.size, First: s.base, End: s.end, Reason: reason}}
	return nil
}

// explainGaps decides the gaps that Open could not, once the topic's configuration is known.
func (l *Log) explainGaps() {
	var found []Damage
	l.mu.Lock()
	if l.mu.config.Gaps == GapsUnknown || l.o.ReadOnly {
		l.mu.Unlock()
		return
	}
	for _, gap := range l.mu.unexplained {
		switch {
		case gap.to <= l.mu.logStart || gap.to > l.mu.end:
		case l.mu.config.Gaps == GapsExpected:
			l.mu.cleaner.allowGaps()
			l.mu.unsaved = true
		default:
			found = append(found, l.addHoleLocked(gap, neverCompacted))
		}
	}
	l.mu.unexplained = nil
	l.mu.Unlock()
	for _, d := range found {
		l.o.Found(d)
	}
}

// markHole leaves an index without a segment, by which later starts know a hole. The caller holds
// l.maintenance.
func (l *Log) markHole(s *segment) error {
	l.mu.Lock()
	hole, sealed := s.size == 0 && len(s.damaged) > 0, l.sealedLocked(s)
	l.mu.Unlock()
	if !hole {
		return nil
	}
	if err := l.writeDamage(); err != nil { // it says whether the hole is only presumed
		return err
	}
	_, err := l.o.FS.Stat(s.indexFile.path)
	if notExist(err) {
		err = l.markLost(s.base)
	}
	if err != nil || !sealed {
		return err
	}
	return l.removeIfEmpty(s)
}

// removeIfEmpty removes the file of a hole if it has no bytes, because it would pass for a gap.
func (l *Log) removeIfEmpty(s *segment) error {
	info, err := l.o.FS.Stat(s.data.path)
	if notExist(err) || err == nil && info.Size > 0 {
		return nil
	}
	if err != nil {
		return err
	}
	s.data.forget()
	if err := l.o.FS.Remove(s.data.path); err != nil {
		return err
	}
	return l.o.FS.SyncDir(l.o.Dir)
}

func (l *Log) markLost(base kafka.Offset) error {
	return l.replaceFile(l.finalPath(base, indexSuffix), appendIndexHeader(nil, base))
}

// fitIndex makes the index file of a segment that has lost its end describe the rest. The hole must
// be marked first, because the longer index was its evidence. The caller holds l.maintenance.
func (l *Log) fitIndex(s *segment) error {
	l.mu.Lock()
	short := s.short && s.size > 0 && l.sealedLocked(s)
	l.mu.Unlock()
	if !short {
		return nil
	}
	if _, err := l.flushIndex(s, nil); err != nil {
		return err
	}
	l.indexing <- struct{}{}
	defer func() { <-l.indexing }()
	l.mu.Lock()
	entries := int64(s.index.written)
	l.mu.Unlock()
	_, err := cutFile(&s.indexFile, indexHeaderSize+entries*indexEntrySize)
	return err
}
