package log

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

func checksum(b []byte) uint32 { return crc32c.Sum(b) }

// Replay repeats an append from the WAL during recovery: batches with offsets, at their original
// position (Base and Position of the placement). ErrNotAtEnd means that the log ends elsewhere or
// the epoch is below the last one: the operation is older than the log's state and must be skipped.
func (l *Log) Replay(batches []byte, base kafka.Offset, position int64) (Placement, error) {
	return l.replay(batches, nil, base, position, replayBytes)
}

// replay repeats the append of batches, which belong to the compacted range s unless s is nil.
func (l *Log) replay(batches []byte, s *CompactedRange, base kafka.Offset, position int64, mode writeMode) (Placement, error) {
	if err := l.split(batches); err != nil {
		return Placement{}, err
	}
	if err := l.checkNumbered(s); err != nil {
		return Placement{}, err
	}
	if err := l.moveTo(base, position, l.w.batches[0].BaseOffset()); err != nil {
		return Placement{}, err
	}
	return l.write(batches, mode)
}

// ReplayReference replays an append that the WAL stores by reference: the bytes are already in the
// segment, and the WAL has only their position and checksum. It returns ErrNotAtEnd like Replay,
// and a *Corruption if the bytes do not match. s is nil unless a compacted range was appended.
func (l *Log) ReplayReference(s *CompactedRange, base kafka.Offset, position, length int64, crc uint32) (Placement, error) {
	if length <= 0 || length > maxReference {
		return Placement{}, fmt.Errorf("the write-ahead log refers to an invalid length of %d bytes in %s: %w", length, l.o.Name, kafka.ErrCorruptMessage)
	}
	first := l.LogEnd()
	if s != nil {
		first = base // a compacted range may begin its segment after a gap; checked again with the batches
	}
	if err := l.reaches(base, position, first); err != nil {
		return Placement{}, err
	}
	name := l.finalPath(base, dataSuffix)
	corrupt := func(reason string) error {
		return &Corruption{File: name, Position: position, Offset: l.LogEnd(), Reason: reason}
	}
	buf, err := l.readReference(name, position, length)
	if err != nil {
		return Placement{}, err
	}
	if int64(len(buf)) < length || checksum(buf) != crc {
		return Placement{}, corrupt(fmt.Sprintf("%d bytes logged by reference do not match their checksum", length))
	}
	if err := l.split(buf); err != nil {
		return Placement{}, corrupt(err.Error())
	}
	return l.replay(buf, s, base, position, bytesAreThere)
}

// maxReference is the largest size of an append that the WAL stores by reference, in bytes.
const maxReference = 1 << 30

// reaches returns ErrNotAtEnd unless a logged append continues the log exactly at its end. first is
// the append's first offset.
func (l *Log) reaches(base kafka.Offset, position int64, first kafka.Offset) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usableLocked(true); err != nil {
		return err
	}
	if !l.mu.recovering {
		return fmt.Errorf("replay to %s after its recovery: %w", l.o.Name, ErrNotAtEnd)
	}
	s := l.activeLocked()
	if s != nil && s.base == base && s.size == position || position == 0 && (base == l.mu.end || base == first && first > l.mu.end) {
		return nil
	}
	return fmt.Errorf("byte %d of the segment at offset %d is not the end of %s (offset %d): %w", position, base, l.o.Name, l.mu.end, ErrNotAtEnd)
}

// moveTo starts a new segment if the original append did.
func (l *Log) moveTo(base kafka.Offset, position int64, first kafka.Offset) error {
	if err := l.reaches(base, position, first); err != nil {
		return err
	}
	if s := l.active(); s != nil && s.base == base {
		return nil
	}
	return l.rollAt(base)
}

// FinishRecovery ends replay: it truncates the files to the log's end, and allows appends. The
// truncations need not be durable, because the next recovery would repeat them.
func (l *Log) FinishRecovery() error {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.mu.Lock()
	if err := l.usableLocked(true); err != nil || !l.mu.recovering {
		l.mu.Unlock()
		return err
	}
	end, active, made := l.mu.end, l.activeLocked(), l.mu.dirMade
	sealed := active != nil && l.sealedLocked(active)
	keep := map[string]bool{}
	for _, s := range l.mu.segments {
		keep[s.data.path], keep[s.indexFile.path], keep[s.abortedPath()] = true, true, true
	}
	gone := append(l.mu.stale, slices.DeleteFunc(slices.Clone(l.mu.snapshots), func(o kafka.Offset) bool { return o <= end })...)
	staleRecent := l.mu.staleRecent
	l.mu.stale = nil
	l.mu.snapshots = slices.DeleteFunc(l.mu.snapshots, func(o kafka.Offset) bool { return o > end })
	l.mu.Unlock()
	if staleRecent {
		if err := l.removeRecent(); err != nil {
			return err
		}
	}
	if made {
		if err := l.removeSnapshots(gone); err != nil {
			return err
		}
		if len(gone) > 0 { // make the removal durable, or the snapshots could reappear and match other records
			if err := l.o.FS.SyncDir(l.o.Dir); err != nil {
				return err
			}
		}
		if err := l.removeStrays(keep); err != nil {
			return err
		}
	}
	if active != nil && !sealed {
		if err := l.cut(active); err != nil {
			return err
		}
	}
	l.mu.Lock()
	l.mu.recovering = false
	l.w.window = nil
	for _, s := range l.mu.segments {
		if l.o.Unclean && s.base >= l.mu.synced.Segment {
			s.changes++ // the last process may not have synced its name, index or truncation
		}
	}
	l.mu.Unlock()
	// After any other error, the ranges are damaged again, and Readmit repeats the attempt.
	if err := unlessPostponed(l.readmit()); err != nil && vfs.IsSync(err) {
		return err
	}
	l.writeDamageOrWarn()
	return nil
}

// removeStrays removes temporary files, and segment files that do not belong to the log. It syncs
// the removal of a segment. Otherwise a power loss could bring the file back below the next
// checkpoint, where it would count as part of the log.
func (l *Log) removeStrays(keep map[string]bool) error {
	names, err := l.o.FS.ReadDir(l.o.Dir)
	if err != nil {
		return err
	}
	segments := false
	for _, name := range names {
		// A remaining swap file is stale: Open has already completed any valid replacement of
		// compacted segments.
		temporary := path.Ext(name) == vfs.TempSuffix || path.Ext(name) == cleanedSuffix || name == swapName
		_, numbered := parseName(name, path.Ext(name))
		ofSegment := numbered && slices.Contains(segmentSuffixes, path.Ext(name))
		name = path.Join(l.o.Dir, name)
		if (temporary || ofSegment) && !keep[name] {
			if err := removeFile(l.o.FS, name); err != nil {
				return err
			}
			segments = segments || ofSegment
		}
	}
	if segments {
		return l.o.FS.SyncDir(l.o.Dir)
	}
	return nil
}

// cut truncates a segment's files to the log's state. A truncated file must be synced, because the
// size of a sealed segment is the size of its file.
func (l *Log) cut(s *segment) error {
	if err := l.writeFragments(s); err != nil {
		return err
	}
	l.mu.Lock()
	size, entries := s.size, int64(s.index.written)
	s.tornBytes = 0
	l.mu.Unlock()
	changed, err := cutFile(&s.data.handle, size)
	if ioError(err) {
		err = l.giveUpLastPage(s, size, nil, err)
	}
	if err != nil {
		return err
	}
	l.indexing <- struct{}{}
	indexChanged, err := cutFile(&s.indexFile, indexHeaderSize+entries*indexEntrySize)
	<-l.indexing
	if changed || indexChanged {
		l.mu.Lock()
		s.changes++
		l.mu.Unlock()
	}
	return err
}

func cutFile(h *handle, size int64) (changed bool, err error) {
	file, err := h.acquire()
	if notExist(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer h.releaseDirty()
	if have, err := file.Size(); err != nil || have <= size {
		return false, err
	}
	err = file.Truncate(size)
	if ioError(err) { // ext4 fails to clear the rest of a page that it cannot read, but sets the size
		if have, unknown := file.Size(); unknown == nil && have == size {
			return true, nil
		}
	}
	return true, err
}

// referenceWindow is a part of a segment that was read ahead. Small appends by reference are
// consecutive, and a recovery reads them from a cold disk.
type referenceWindow struct {
	name string
	at   int64
	buf  []byte
}

const referenceWindowBytes = 1 << 20

// DropReadAhead frees the memory that the replay of references has used.
func (l *Log) DropReadAhead() { l.w.window = nil }

// readReference returns up to length bytes, fewer at the end of the file. The bytes are valid until
// the next call. Replay does not modify them.
func (l *Log) readReference(name string, position, length int64) ([]byte, error) {
	if l.w.window == nil {
		l.w.window = new(referenceWindow)
	}
	w := l.w.window
	if w.name == name && position >= w.at && position+length <= w.at+int64(len(w.buf)) {
		return w.buf[position-w.at:][:length], nil
	}
	w.name, w.buf = "", w.buf[:0]
	file, err := l.o.FS.Open(name)
	if notExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	size, err := file.Size()
	if err != nil || size <= position {
		return nil, err
	}
	n := min(max(length, referenceWindowBytes), size-position)
	w.buf = slices.Grow(w.buf, int(n))[:n]
	err = readFull(file, name, w.buf, position)
	if err != nil && n > length { // the bad sector may be among the bytes that were read ahead
		w.buf = w.buf[:length]
		err = readFull(file, name, w.buf, position)
	}
	if err != nil {
		return nil, err
	}
	w.name, w.at = name, position
	return w.buf[:min(length, n)], nil
}

// MayContinue reports whether the files of a closed log may contain bytes beyond checkpoint c.
func MayContinue(fsys vfs.FS, dir string, c Checkpoint) bool {
	longer := func(base kafka.Offset, size int64) bool {
		info, err := fsys.Stat(path.Join(dir, fileName(base, dataSuffix)))
		return err == nil && info.Size > size || err != nil && !notExist(err)
	}
	return longer(c.Segment, c.Position) || c.EndOffset != c.Segment && longer(c.EndOffset, 0)
}

// AnyEpoch makes ReplayUnlogged accept the batches of all leader epochs that can continue the log.
const AnyEpoch kafka.LeaderEpoch = -2

// ReplayUnlogged recovers appends that reached the segment but not the WAL. It accepts the batches
// of the given leader epoch that follow the log's end in its files, up to the first incomplete
// batch, and returns their size and number. It is the last step of a replay.
//
// killed says that the page cache has survived. A kill can shorten a write, but cannot change it,
// so a complete batch with a wrong checksum is then damaged.
func (l *Log) ReplayUnlogged(epoch kafka.LeaderEpoch, killed bool) (bytes, batches int64, err error) {
	for {
		end := l.LogEnd()
		base, position := l.replayPlace()
		b, err := l.unloggedAt(base, position, epoch)
		if b == nil && err == nil && base != end { // the append may have started a new segment
			base, position = end, 0
			b, err = l.unloggedAt(base, position, epoch)
		}
		switch {
		case b == nil:
		case b.VerifyCRC():
			_, err = l.replay(b, nil, base, position, bytesAreThere)
		case killed:
			// If one of these fields has changed, the smaller one claims no later offsets.
			next := end + kafka.Offset(max(min(b.Count(), b.LastOffsetDelta()+1), 1))
			_, err = l.ReplayDamaged(base, position, int64(len(b)), end, next, errors.New("CRC mismatch in a batch"))
		default:
			return bytes, batches, nil
		}
		switch {
		case corruptionOf(err) != nil:
			l.o.Logger.Error("dropping unsynced records at the end of the log, because they are damaged", "partition", l.o.Name, "offset", end, "error", err)
			return bytes, batches, nil
		case err != nil:
			return bytes, batches, fmt.Errorf("recover unsynced records of %s at offset %d: %w", l.o.Name, end, err)
		case b == nil:
			return bytes, batches, nil
		}
		bytes += int64(len(b))
		batches++
	}
}

// replayPlace returns the segment and the position at which the log's next batch would be, unless
// it has started a new segment.
func (l *Log) replayPlace() (base kafka.Offset, position int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.activeLocked(); s != nil && !l.sealedLocked(s) {
		return s.base, s.size
	}
	return l.mu.end, 0
}

// unloggedAt returns the batch at a position if it is complete and continues the log in the given
// epoch, and nil otherwise. Its checksum is not verified.
func (l *Log) unloggedAt(base kafka.Offset, position int64, epoch kafka.LeaderEpoch) (record.Batch, error) {
	name := l.finalPath(base, dataSuffix)
	buf, err := l.readReference(name, position, record.HeaderSize)
	if len(buf) < record.HeaderSize {
		return nil, err
	}
	head := record.Batch(buf)
	size := head.Size()
	if epoch == AnyEpoch {
		epoch = head.LeaderEpoch()
	}
	if head.Magic() != 2 || head.BaseOffset() != l.LogEnd() || head.LeaderEpoch() != epoch ||
		epoch < l.Epoch().Epoch || size < record.HeaderSize || size > maxReference {
		return nil, nil
	}
	if buf, err = l.readReference(name, position, int64(size)); len(buf) < size {
		return nil, err
	}
	return buf, nil
}
