package log

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// Synced returns the latest state in which every byte is synced.
func (l *Log) Synced() Checkpoint {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.syncedLocked()
}

func (l *Log) syncedLocked() Checkpoint {
	c := l.mu.synced
	c.LogStart, c.Generation = l.mu.logStart, l.mu.generation
	if len(l.mu.segments) == 0 {
		c.Segment, c.Position, c.EndOffset = l.mu.end, 0, l.mu.end
	}
	// If a sealed segment is synced to its end, report the start of the next segment instead.
	// Retention may delete the sealed segment, and a checkpoint must not refer to a deleted file.
	// The exception is a truncation that is not synced yet: on the disk, the file may still be
	// longer.
	for i, s := range l.mu.segments[:max(len(l.mu.segments)-1, 0)] {
		next := l.mu.segments[i+1].base
		if s.base == c.Segment && s.size == c.Position && next == c.EndOffset && s.changes == s.changesSynced {
			c.Segment, c.Position = next, 0
		}
	}
	return c
}

// Past reports whether a checkpoint, which may be nil, proves that neither it nor a later one
// refers to a segment below end. One at the very start of the next segment does not: the log may
// still count from the sealed one (see syncedLocked), and an idle log gets no further sync.
func (c *Checkpoint) Past(end kafka.Offset, generation uint64) bool {
	if c == nil || c.Generation != generation {
		return false
	}
	return c.Segment > end || c.Segment == end && c.Position > 0
}

// Restorable returns the highest offset at which the log can begin without another sync: the base
// of a synced segment whose producer snapshot is on the disk. It is 0 if there is none.
func (l *Log) Restorable() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	synced := l.syncedLocked().Segment
	for _, s := range slices.Backward(l.mu.segments) {
		pending := slices.ContainsFunc(l.mu.pending, func(p pendingSnapshot) bool { return p.offset == s.base })
		if s.base <= synced && !pending && slices.Contains(l.mu.snapshots, s.base) {
			return s.base
		}
	}
	return 0
}

// unsyncedLocked returns the number of bytes that Sync would write.
func (l *Log) unsyncedLocked() int64 {
	var n int64
	for _, s := range l.mu.segments {
		switch {
		case s.base == l.mu.synced.Segment:
			n += s.size - l.mu.synced.Position
		case s.base > l.mu.synced.Segment:
			n += s.size
		}
	}
	return n
}

// Sync syncs everything appended before the call.
func (l *Log) Sync() (Checkpoint, error) {
	l.mu.Lock()
	end, generation := l.mu.end, l.mu.generation
	l.mu.Unlock()
	for {
		c, more, err := l.SyncOldest()
		if err != nil || !more || c.EndOffset >= end || c.Generation != generation {
			return c, err
		}
	}
}

// SyncData syncs the data and the names of all segments with unsynced bytes. It writes nothing
// else, so it needs no space, and does not change Synced. An error is fatal to the process.
func (l *Log) SyncData() error {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	segments := slices.Clone(l.mu.segments)
	from := l.mu.synced.Segment
	l.mu.Unlock()
	for _, s := range segments {
		if s.base < from {
			continue
		}
		if err := s.data.Sync(); err != nil {
			return err
		}
	}
	return nil
}

// SyncRemovals makes sure that no truncated bytes or deleted files return after a power loss. An
// error is fatal to the process.
func (l *Log) SyncRemovals() error {
	l.mu.Lock()
	uncut := l.mu.uncut
	l.mu.Unlock()
	if uncut { // only the directory of a deleted partition with the same name could return
		return l.syncDirName()
	}
	if err := l.SyncData(); err != nil {
		return err
	}
	return l.o.FS.SyncDir(l.o.Dir)
}

// SyncOldest syncs the oldest segment with unsynced bytes (data, index and name), the epoch history
// and the pending snapshots, and returns the synced state. more reports whether there are other
// unsynced segments, or a gap before the log's end. An error is fatal to the process.
func (l *Log) SyncOldest() (c Checkpoint, more bool, err error) {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	if err := l.usableLocked(false); err != nil {
		l.mu.Unlock()
		return Checkpoint{}, false, err
	}
	s := l.oldestUnsyncedLocked()
	at := s
	if s != nil {
		s.closeIntervalLocked()
	} else if a := l.activeLocked(); a != nil && !l.sealedLocked(a) {
		at = a // the segment is completely synced, but its end may have moved over a gap
	}
	var size int64
	var end kafka.Offset
	if at != nil {
		size, end = at.size, at.end
	}
	l.mu.Unlock()
	if s != nil {
		if err := l.syncSegment(s); err != nil {
			return Checkpoint{}, false, err
		}
	}
	if err := l.syncEpochs(); err != nil {
		return Checkpoint{}, false, err
	}
	if err := errors.Join(l.writeCleaner(), l.writeDamage()); err != nil {
		return Checkpoint{}, false, err
	}
	if err := l.writeSnapshots(); err != nil {
		return Checkpoint{}, false, err
	}
	if at != nil {
		l.mu.Lock()
		l.mu.synced.Segment, l.mu.synced.Position, l.mu.synced.EndOffset = at.base, size, end
		l.mu.Unlock()
	}
	if err := l.writeDerived(); err != nil {
		return Checkpoint{}, false, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.activeLocked()
	gap := a != nil && !l.sealedLocked(a) && a.end > l.mu.synced.EndOffset // a gap at the log's end is unsynced too, although it has no bytes
	return l.syncedLocked(), l.unsyncedLocked() > 0 || gap, nil
}

// oldestUnsyncedLocked returns the first segment that needs a sync; nil if there is none.
func (l *Log) oldestUnsyncedLocked() *segment {
	for _, s := range l.mu.segments {
		if s.base < l.mu.synced.Segment {
			continue
		}
		position := int64(0)
		if s.base == l.mu.synced.Segment {
			position = l.mu.synced.Position
		}
		if s.size > position || s.changes != s.changesSynced || s.abortedDirty || s.index.open.length > 0 || len(s.index.tail) > 0 {
			return s
		}
	}
	return nil
}

// syncSegment syncs a segment's files. The caller holds l.maintenance.
func (l *Log) syncSegment(s *segment) error {
	if _, err := l.flushIndex(s, nil); err != nil {
		return err
	}
	l.mu.Lock()
	indexed, changes := s.index.written > 0, s.changes
	l.mu.Unlock()
	for _, h := range []*handle{&s.data.handle, &s.indexFile} {
		if h == &s.indexFile && !indexed {
			continue
		}
		if _, err := h.sync(); err != nil {
			return err
		}
	}
	if err := l.syncNames(s, changes); err != nil {
		return err
	}
	l.mu.Lock()
	s.changesSynced = changes
	l.mu.Unlock()
	return l.syncAborted(s)
}

// dropSegments is the number of segments that DropBehind examines, counted from the end. The pages
// of older segments were dropped before, or were not written by this process.
const dropSegments = 4

// dropOverlap is how far before the last position DropBehind begins, in bytes: file systems cache
// pages in folios of up to that size and drop only complete ones.
var dropOverlap = vfs.FolioMax

// DropBehind drops the cached pages of all but the last keep bytes of the log. Unsynced pages stay.
// This is an optimization: errors are ignored.
func (l *Log) DropBehind(keep int64) {
	type stretch struct {
		s        *segment
		from, to int64
	}
	var list []stretch
	l.mu.Lock()
	for i := len(l.mu.segments) - 1; i >= max(len(l.mu.segments)-dropSegments, 0); i-- {
		s := l.mu.segments[i]
		if to := s.size - keep; to > s.uncached {
			list = append(list, stretch{s, max(s.uncached-dropOverlap, 0), to})
			s.uncached = to
		}
		keep = max(keep-s.size, 0)
	}
	l.mu.Unlock()
	for _, d := range list {
		d.s.dropCache(d.from, d.to)
	}
}

// writeBackUnit is the granularity of WriteBack, in bytes, so that a page is seldom written twice.
const writeBackUnit = 16 << 10

// WriteBack starts writing to the disk the bytes appended since the last call, and returns their
// number. It does not wait and makes nothing durable, but leaves less work for the next sync. An
// error is fatal to the process.
func (s *SegmentFile) WriteBack() (bytes int64, err error) { return s.writeBackIn(writeBackUnit) }

// WriteBackPieces is like WriteBack, but a direct write ends at a multiple of piece.
func (s *SegmentFile) WriteBackPieces(piece int64) (bytes int64, err error) {
	if s.waitsForDisk() {
		return s.writeBackIn(piece)
	}
	return s.WriteBack()
}

// BeginSync is like WriteBack, up to the last byte, for vfs.SyncAll. It leaves an error to Sync.
func (s *SegmentFile) BeginSync() (bytes int64) {
	if s.waitsForDisk() { // leave that to the syncs, which run concurrently
		return 0
	}
	bytes, _ = s.writeBackIn(1) // the handle keeps the error
	return bytes
}

// DropWrittenBack follows a WriteBack of that many bytes. It drops as many from the page cache,
// keep bytes further back, unless the segment is quiet or written directly. Errors are ignored.
func (s *SegmentFile) DropWrittenBack(bytes, keep int64) {
	file, open := s.opened()
	if !open {
		return
	}
	now := s.log.nowNanos()
	since := time.Duration(now - file.dropped.Swap(now))
	s.log.mu.Lock()
	to := s.seg.writtenBack - keep
	s.log.mu.Unlock()
	if quiet := float64(bytes) < since.Seconds()*float64(s.files.DirectMin); quiet || to <= 0 || file.directAfter(to) {
		return
	}
	s.log.mu.Lock()
	s.seg.dropped = to
	s.log.mu.Unlock()
	s.seg.dropCache(max(to-bytes-dropOverlap, 0), to)
}

func (s *SegmentFile) writeBackIn(unit int64) (bytes int64, err error) {
	l, seg := s.log, s.seg
	l.mu.Lock()
	from, to := seg.writtenBack, seg.size/unit*unit
	if seg.base == l.mu.synced.Segment {
		from = max(from, l.mu.synced.Position)
	}
	from = min(from, seg.size) // a truncation may have shortened the segment
	seg.writtenBack = max(from, to)
	l.mu.Unlock()
	if from >= to {
		return 0, nil
	}
	return to - from, s.writeBack(from, to-from)
}

func (h *handle) writeBack(offset, length int64) error {
	h.syncing <- struct{}{}
	defer func() { <-h.syncing }()
	if h.syncErr != nil || h.settled() {
		return h.syncErr
	}
	file, err := h.acquire()
	if err != nil {
		return nil // the file was deleted, or the next sync reports the error
	}
	defer h.release()
	if err := file.WriteBack(offset, length); err != nil {
		h.syncErr = fmt.Errorf("write back %s: %w", h.path, err)
	}
	return h.syncErr
}
