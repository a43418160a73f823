package log

import (
	"path"
	"slices"
	"sort"
	"time"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// SegmentFile is the data file of a segment, for syncing what was appended to it.
type SegmentFile struct {
	handle
	log *Log
	seg *segment

	writing  chan struct{} // held while the file changes (see tailFile); created when the file is first opened
	reserver *tailFile     // the descriptor that has reserved disk space last; guarded by writing
	// neverReserved says that this process has created the file, and has reserved no space for it
	// (tail_excess.go). Only appends and rolls use it, which the caller serializes.
	neverReserved bool
}

// Name returns the file's path.
func (s *SegmentFile) Name() string { return s.path }

// Sync makes the bytes written before the call durable, and the file's name if necessary. It
// succeeds if the file was deleted meanwhile. An error is fatal to the process.
func (s *SegmentFile) Sync() error {
	return s.log.retry(func() error {
		changes := s.log.changesOf(s.seg)
		if opened, err := s.sync(); err != nil {
			if !opened && s.gone() {
				return nil
			}
			return err
		}
		if err := s.log.syncNames(s.seg, changes); err != nil && !s.gone() { // the directory is removed together with a deleted partition
			return err
		}
		return nil
	})
}

func (h *handle) gone() bool {
	h.files.mu.Lock()
	defer h.files.mu.Unlock()
	return h.removed
}

// segment is a data file and its index. Log.mu guards the fields after the handles.
type segment struct {
	base        kafka.Offset
	data        SegmentFile
	indexFile   handle
	abortedName string // path of the transaction index

	size          int64        // bytes that belong to the log
	end           kafka.Offset // the offset at which the segment ends, exclusive
	reach         kafka.Offset // the offset after the last batch; 0 if it is not known
	replacedBy    *listed      // for an old copy, the entry that shows its age
	index         indexState
	tornBytes     int64        // bytes after the end of a log that was opened without a checkpoint
	rebuilt       int          // number of index rebuilds
	loaded        bool         // if false, only base, size and end are known, not index, maxTimestamp or maxOffset
	maxTimestamp  int64        // record.NoTimestamp if there is none
	maxOffset     kafka.Offset // base offset of the first batch with maxTimestamp
	rollTimestamp int64        // largest timestamp of the first batch, from which segment.ms counts; valid if rollKnown
	rollKnown     bool
	skipped       []Damage // ranges that are intact again await deriveFrom; guarded by Log.maintenance
	short         bool     // Open has found the end of the file missing or damaged; see fitIndex
	createdMillis int64    // when this process created or opened it
	arrivedMillis int64    // see Log.arrival; 0 if it is not known yet
	damaged       []Damage // ranges that are not served, ascending; copied on write
	changes       uint32   // number of times that files were created or truncated
	changesSynced uint32   // value of changes at the last sync of files and directory
	namesSynced   uint32   // the same for a sync that may have left out the index
	uncached      int64    // position below which cached pages were dropped; see DropBehind
	writtenBack   int64    // position below which WriteBack has begun to write
	dropped       int64    // position at which the last DropWrittenBack has ended
	trust         trust
	empties       span // covers the empty batches that were appended or verified; see empty_batches.go

	aborted       []AbortedTransaction // aborted transactions, sorted by the offsets of their markers
	abortedLoaded bool
	abortedDirty  bool
	proof         abortedProof

	erased *erasedProof // nil until its listed batches were read; see erase_listed.go
}

func (l *Log) newSegment(base kafka.Offset) *segment {
	s := &segment{
		abortedName: l.segmentPath(base, abortedSuffix),
		base:        base, end: base, maxTimestamp: record.NoTimestamp, maxOffset: base,
		rollTimestamp: record.NoTimestamp, createdMillis: l.o.Clock.Now().UnixMilli(),
		indexFile: l.files.handle(l.segmentPath(base, indexSuffix)),
	}
	s.data = SegmentFile{handle: l.files.handle(l.segmentPath(base, dataSuffix)), log: l, seg: s}
	s.data.segment = &s.data
	return s
}

func (s *segment) abortedPath() string { return s.abortedName }

func (l *Log) finalPath(base kafka.Offset, suffix string) string {
	return path.Join(l.o.Dir, fileName(base, suffix))
}

// segmentPath returns the path of a segment's file. For a read-only log it may be the compacted
// file that was not renamed yet.
func (l *Log) segmentPath(base kafka.Offset, suffix string) string {
	name := l.finalPath(base, suffix)
	if l.notRenamed[name] {
		name += cleanedSuffix
	}
	return name
}

// segmentIndexLocked returns the index of the last segment that begins at or below offset; -1 if
// there is none.
func (l *Log) segmentIndexLocked(offset kafka.Offset) int {
	segments := l.mu.segments
	return sort.Search(len(segments), func(i int) bool { return segments[i].base > offset }) - 1
}

// allSegments returns a copy of the list of segments.
func (l *Log) allSegments() []*segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.mu.segments)
}

func (l *Log) active() *segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.activeLocked()
}

func (l *Log) activeLocked() *segment {
	if n := len(l.mu.segments); n > 0 {
		return l.mu.segments[n-1]
	}
	return nil
}

// sealedLocked reports whether the synced state has moved on to a later segment. Syncs skip such a
// segment, so nothing may be appended to it. Even the last segment can be sealed, if a power loss
// has removed the file of the next one.
func (l *Log) sealedLocked(s *segment) bool { return s.base < l.mu.synced.Segment }

// addLocked adds an appended batch to the segment's state.
func (s *segment) addLocked(b record.Batch, crc uint32, intervalBytes int64) {
	size := int64(b.Size())
	x := &s.index
	if size >= intervalBytes {
		s.closeIntervalLocked() // a large batch gets an index entry of its own
	}
	if x.open.length == 0 {
		x.open.base, x.open.crc = b.BaseOffset(), crc
	} else {
		x.open.crc = crc32c.Combine(x.open.crc, crc, size)
	}
	x.open.length += size
	if s.size == 0 {
		s.rollTimestamp, s.rollKnown = b.MaxTimestamp(), true
	}
	if b.Count() == 0 {
		s.empties.cover(span{s.size, s.size + size})
	}
	s.size += size
	s.end, s.reach = b.NextOffset(), b.NextOffset()
	if t := b.MaxTimestamp(); t > s.maxTimestamp && b.Count() > 0 { // compaction may have removed all records of the batch
		s.maxTimestamp, s.maxOffset = t, b.BaseOffset()
	}
	if x.open.length >= intervalBytes {
		s.closeIntervalLocked()
	}
}

// unlink removes a segment's files. Readers keep them open until they are done.
func (l *Log) unlink(s *segment) error {
	if err := l.assertUnused(s); err != nil {
		return err
	}
	return l.deleteNames([]*segment{s}, func() error {
		for _, name := range []string{s.indexFile.path, s.abortedPath(), s.data.path} {
			if err := removeFile(l.o.FS, name); err != nil {
				return err
			}
		}
		return nil
	})
}

// SizeFrom returns the size of the segments that begin at or above an offset, in bytes.
func (l *Log) SizeFrom(offset kafka.Offset) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	var n int64
	for _, s := range slices.Backward(l.mu.segments) {
		if s.base < offset {
			break
		}
		n += s.size
	}
	return n
}

// LastWritten returns when a segment was last written to; the current time if the segment has left
// the log.
func (l *Log) LastWritten(segment kafka.Offset) time.Time {
	info, err := l.o.FS.Stat(l.segmentPath(segment, dataSuffix))
	if err != nil {
		return l.o.Clock.Now()
	}
	return info.Modified
}

// ActiveWritten returns when the active segment was last written to; ok is false if it has no
// records.
func (l *Log) ActiveWritten() (at time.Time, ok bool) {
	l.mu.Lock()
	s := l.activeLocked()
	if s == nil || s.size == 0 {
		l.mu.Unlock()
		return at, false
	}
	base := s.base
	l.mu.Unlock()
	return l.LastWritten(base), true
}

// DropCached drops the cached pages of a part of a segment. This is an optimization: errors are
// ignored.
func (l *Log) DropCached(segment kafka.Offset, from, to int64) {
	l.mu.Lock()
	i := l.segmentIndexLocked(segment)
	if i < 0 || l.mu.segments[i].base != segment {
		l.mu.Unlock()
		return
	}
	s := l.mu.segments[i]
	l.mu.Unlock()
	s.dropCache(from, to)
}

func (s *segment) dropCache(from, to int64) {
	if file, err := s.data.acquire(); err == nil {
		_ = file.DropCache(from, to-from)
		s.data.release()
	}
}

// ProducersAt returns a snapshot of the producer state at an offset
// (format-producer-snapshot.md) for a log that continues there without later
// records; nil if there are no producers. All transactions that began before the offset must be
// decided, and count as ended. At the start of a segment the state is exact. Elsewhere it lacks
// each producer whose last five batches are all at or after the offset.
func (l *Log) ProducersAt(offset kafka.Offset) ([]byte, error) {
	state, err := l.snapshotAt(offset)
	if err != nil {
		return nil, err
	}
	if state.byID == nil {
		l.mu.Lock()
		state = l.producersBeforeLocked(offset, nil)
		l.mu.Unlock()
	}
	if len(state.byID) == 0 {
		return nil, nil
	}
	state.unreplicated = nil
	for _, p := range state.byID {
		p.txnFirst = kafka.NoOffset
	}
	return state.encode(offset, 0), nil
}

// snapshotAt returns the state of the snapshot taken at an offset; the zero value if there is none.
func (l *Log) snapshotAt(offset kafka.Offset) (producers, error) {
	l.mu.Lock()
	there := slices.Contains(l.mu.snapshots, offset) || slices.ContainsFunc(l.mu.pending, func(p pendingSnapshot) bool { return p.offset == offset })
	l.mu.Unlock()
	if !there {
		return producers{}, nil
	}
	state, _, err := l.readSnapshot(offset)
	return state, err
}
