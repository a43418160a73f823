package log

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// Open opens a log, which may be new. It determines the end, the epochs and the producers, and
// writes nothing. Until FinishRecovery, only reads and replay are possible.
func Open(o Options) (*Log, error) {
	l := newLog(o)
	found := l.o.Found
	l.o.Found = func(Damage) {} // the caller gets this damage from Damaged
	if err := l.open(); err != nil {
		_ = l.Close()
		return nil, fmt.Errorf("open log of %s: %w", l.o.Name, err)
	}
	l.o.Found = found
	return l, nil
}

func (l *Log) open() error {
	names, err := l.o.FS.ReadDir(l.o.Dir)
	if err != nil && !notExist(err) {
		return err
	}
	l.mu.dirMade = err == nil
	l.mu.recovering = true
	if names, err = l.finishSwap(names); err != nil {
		return err
	}
	for _, name := range names {
		if offset, ok := parseName(name, snapshotSuffix); ok {
			l.mu.snapshots = append(l.mu.snapshots, offset)
		}
		if _, ok := parseName(name, abortedSuffix); ok {
			l.mu.transactions = true
		}
	}
	slices.Sort(l.mu.snapshots)
	epochs, err := l.readEpochs() // first, because they are the witness for batches without an index
	if err != nil {
		return err
	}
	if err := l.openSealed(names); err != nil {
		return err
	}
	if err := l.openLast(names); err != nil {
		return err
	}
	l.explainGaps()
	for _, s := range l.mu.segments {
		s.proof.below = s.end
	}
	if err := l.openDamage(names); err != nil {
		return err
	}
	if err := l.openEpochs(epochs); err != nil {
		return err
	}
	if err := l.openCleaner(); err != nil {
		return err
	}
	if active := l.activeLocked(); active != nil {
		if err := l.loadAborted(active); err != nil {
			return err
		}
	}
	return l.loadProducers(true)
}

// segmentBases returns the base offsets of the segments among the names, ascending.
func segmentBases(names []string) (bases []kafka.Offset) {
	for _, name := range names {
		if base, ok := parseName(name, dataSuffix); ok {
			bases = append(bases, base)
		}
	}
	slices.Sort(bases)
	return bases
}

// openSealed opens the segments below the checkpoint's segment, and finds the holes between them.
// Without a checkpoint it opens all but the last segment.
func (l *Log) openSealed(names []string) error {
	c, bases := l.o.Checkpoint, segmentBases(names)
	list, err := l.openList(names)
	if err != nil {
		return err
	}
	l.mu.transactions = l.mu.transactions || list.transactions
	l.mu.cleaner = cleanerState{gaps: list.gaps || slices.Contains(names, cleanerName), deletesBelow: list.deletesBelow}
	// The process that created the directory may not have synced its name.
	if l.mu.dirMade && (l.o.Unclean || len(bases) == 0) {
		l.files.parents.names.Add(1)
		l.mu.unsyncedDir = true
	}
	if c != nil {
		l.mu.logStart, l.mu.end = c.LogStart, c.EndOffset
		l.mu.generation = c.Generation
		l.mu.synced = *c
		n, there := slices.BinarySearch(bases, c.Segment)
		last := c.EndOffset // where the last sealed segment ends
		if there || c.Position > 0 {
			last = c.Segment
		}
		bases = append(bases[:n], last)
	}
	var sealed []*segment
	for i := 0; i+1 < len(bases); i++ {
		if c != nil && bases[i+1] <= c.LogStart {
			continue // completely below the log's start: FinishRecovery removes it
		}
		s := l.newSegment(bases[i])
		info, err := l.o.FS.Stat(s.data.path)
		if err != nil {
			return err
		}
		s.size, s.end = info.Size, bases[i+1]
		sealed = append(sealed, s)
	}
	if err := l.setSegmentsLocked(sealed); err != nil {
		return err
	}
	return l.findHoles(names, list)
}

// openLast opens the checkpoint's segment, if there is one. Later segments are left to replay.
func (l *Log) openLast(names []string) error {
	c, bases := l.o.Checkpoint, segmentBases(names)
	position := int64(-1) // -1 means up to the last valid batch
	active, there := len(bases)-1, len(bases) > 0
	if c != nil {
		position = c.Position
		active, there = slices.BinarySearch(bases, c.Segment)
	}
	if !there && position > 0 && c.EndOffset > c.LogStart {
		if err := l.restoreActive(c); err != nil {
			return err
		}
		bases, there = slices.Insert(bases, active, c.Segment), true
	}
	if !there {
		active--
	}
	if l.o.Unclean && !l.o.Rewrites && !l.o.ReadOnly {
		if err := l.syncAndDrop(bases[max(active, 0):]); err != nil {
			return err
		}
	}
	if there {
		s := l.newSegment(bases[active])
		if before := l.activeLocked(); before != nil {
			before.end = s.base
		}
		if err := l.openActive(s, position); err != nil {
			return err
		}
		if err := l.setSegmentsLocked(append(l.mu.segments, s)); err != nil {
			return err
		}
	}
	return l.checkEnd()
}

// checkEnd compares the end of the files with the checkpoint. Without a checkpoint, it derives the
// log's state from the files.
func (l *Log) checkEnd() error {
	c, s := l.o.Checkpoint, l.activeLocked()
	switch {
	case c == nil && s != nil:
		l.mu.logStart, l.mu.end = l.mu.segments[0].base, s.end
		l.mu.synced = Checkpoint{Segment: l.mu.segments[0].base, EndOffset: l.mu.segments[0].base}
	case c != nil && s != nil && s.end < c.EndOffset && (s.size == c.Position || s.base != c.Segment):
		s.end = c.EndOffset // the segment ends with a gap that compaction left
	case c != nil && s != nil && s.end != c.EndOffset:
		return &Corruption{
			File: s.data.path, Position: c.Position, Offset: s.end,
			Reason: fmt.Sprintf("segment ends at offset %d, but offset %d was synced", s.end, c.EndOffset),
		}
	}
	return nil
}

// syncAndDrop syncs the files that an unclean process left and drops them from the page cache, so
// that reads return the bytes on the disk.
func (l *Log) syncAndDrop(bases []kafka.Offset) error {
	for _, base := range bases {
		file, err := l.o.FS.OpenReadWrite(l.finalPath(base, dataSuffix))
		if err != nil {
			return err
		}
		err = file.Datasync()
		if err == nil {
			err = file.DropCache(0, 0)
		}
		if cerr := file.Close(); err == nil {
			err = cerr
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// openActive reads the active segment up to position: its index, the bytes of the last index entry,
// whose checksum must match, and the batches after it. position -1 accepts every valid batch.
func (l *Log) openActive(s *segment, position int64) error {
	file, err := s.data.acquire()
	if err != nil {
		return err
	}
	defer s.data.release()
	size, err := file.Size()
	if err != nil {
		return err
	}
	indexed, err := l.extend(s, file, size, position)
	if err != nil {
		return err
	}
	discover := position < 0
	if discover {
		position, indexed = size, size
	}
	s.loaded = true
	if position == 0 {
		return nil // nothing was synced, so neither file can be trusted
	}
	written, last, err := l.readIndexEnd(s, indexed)
	var broken *Corruption
	switch {
	case errors.As(err, &broken):
		l.derivedFault(broken.File, broken.Reason)
		l.o.Logger.Warn("rebuilding an index from its segment", "partition", l.o.Name, "index", broken.File, "reason", broken.Reason)
	case err != nil:
		return err
	case written > 0:
		s.index = indexState{written: written, open: interval{start: last.end()}, lastCRC: last.crc}
		s.maxTimestamp, s.maxOffset = last.maxTimestamp, s.base+kafka.Offset(last.maxOffset)
		if s.end, err = l.verifyInterval(s, file, &last, nil); err != nil {
			if err = l.openDamaged(s, file, &last, position, err); err != nil {
				return err
			}
		}
		s.size = last.end()
	}
	if !discover && s.size < position {
		l.noteShortIndex(s, broken == nil)
	}
	r := l.readUnindexed(place{s, s.size, s.end}, file, position, l.mu.end)
	defer r.close()
	for {
		b, at, err := r.nextProven()
		if discover && errors.As(err, &broken) {
			l.o.Logger.Warn("ignoring the bytes after the end of the log", "partition", l.o.Name,
				"file", broken.File, "position", broken.Position, "offset", broken.Offset, "reason", broken.Reason)
			s.tornBytes = size - at
			return nil
		}
		if err != nil {
			return l.damagedRest(s, position, err)
		}
		if b == nil {
			return nil
		}
		s.endDamage(b.BaseOffset())
		s.addLocked(b, crcOfBatch(b), l.mu.config.IndexIntervalBytes)
	}
}

// noteShortIndex has the next sync write the entries that openActive is about to rebuild.
func (l *Log) noteShortIndex(s *segment, report bool) {
	s.changes++
	l.mu.unsaved = true
	if !report {
		return
	}
	level := slog.LevelInfo // after a crash, a truncation may have shortened the last index interval
	if !l.o.Unclean {
		level = slog.LevelWarn
		l.derivedFault(s.indexFile.path, "the index is missing, or ends before its segment")
	}
	l.o.Logger.Log(context.Background(), level, "index ends before the synced end of its segment; rebuilding the rest",
		"partition", l.o.Name, "index", s.indexFile.path, "position", s.size)
}

// readIndexEnd returns the number of entries of an index file that end at or below size, and the
// last of them. A missing file has no entries.
func (l *Log) readIndexEnd(s *segment, size int64) (written int, last entry, err error) {
	file, err := s.indexFile.acquire()
	if notExist(err) {
		return 0, entry{}, nil
	}
	if err != nil {
		return 0, entry{}, err
	}
	defer s.indexFile.release()
	bytes, err := file.Size()
	if err != nil || bytes == 0 {
		return 0, entry{}, err
	}
	var head [indexHeaderSize]byte
	if err := readFull(file, s.indexFile.path, head[:min(bytes, indexHeaderSize)], 0); err != nil {
		return 0, entry{}, err
	}
	if err := checkIndexHeader(head[:min(bytes, indexHeaderSize)], s.base); err != nil {
		return 0, entry{}, &Corruption{File: s.indexFile.path, Offset: s.base, Reason: err.Error()}
	}
	// The file may have garbage after its synced part, but the entries within that part are
	// complete.
	back := scanBuffers.Get().(*[]byte)
	defer scanBuffers.Put(back)
	n := lastBefore(int((bytes-indexHeaderSize)/indexEntrySize), func(i int) bool {
		e, failed := readEntry(s, file, i, *back)
		if ioError(failed) {
			err = failed
		}
		if failed != nil || e.end() > size {
			return false
		}
		last = e
		return true
	})
	if err != nil { // nothing can be added to a page that cannot be read, so all entries are rebuilt
		return 0, entry{}, err
	}
	return n + 1, last, nil
}

// verifyInterval compares the bytes of an index entry with its checksum, checks each batch, and
// returns the offset after it.
func (l *Log) verifyInterval(s *segment, file vfs.File, e *entry, buf []byte) (kafka.Offset, error) {
	expect := s.base + kafka.Offset(e.base)
	if err := beginsWithBatch(s, file, e); err != nil {
		return 0, err
	}
	buf = slices.Grow(buf[:0], int(e.length))[:e.length]
	if err := readFull(file, s.data.path, buf, int64(e.position)); err != nil {
		return 0, err
	}
	corrupt := func(at int, format string, args ...any) error {
		return &Corruption{File: s.data.path, Position: int64(e.position) + int64(at), Offset: expect, Reason: fmt.Sprintf(format, args...)}
	}
	whole := checksum(buf) == e.crc
	for rest := buf; len(rest) > 0; {
		at := len(buf) - len(rest)
		b, more, err := record.Next(rest)
		switch {
		case err != nil:
			return 0, corrupt(at, "invalid batch: %v", err)
		case !b.VerifyCRC():
			return 0, corrupt(at, "CRC mismatch in a batch")
		case b.BaseOffset() < expect || b.LastOffsetDelta() < 0 || at == 0 && b.BaseOffset() != expect:
			return 0, corrupt(at, "unexpected offset %d of a batch", b.BaseOffset())
		}
		expect, rest = b.NextOffset(), more
	}
	if !whole {
		return 0, corrupt(0, "checksum mismatch in %d bytes of valid batches: a base offset or leader epoch has changed", e.length)
	}
	return expect, nil
}

// beginsWithBatch checks the header at the start of a large index interval before the whole
// interval is read into memory, because a damaged range can be an interval of any size.
func beginsWithBatch(s *segment, file vfs.File, e *entry) error {
	if e.length <= scrubChunk {
		return nil
	}
	sc := newScanner(s.data.path, file, int64(e.position), e.end(), s.base+kafka.Offset(e.base))
	defer sc.close()
	_, _, err := sc.next()
	return err
}
