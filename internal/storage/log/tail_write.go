package log

import (
	"fmt"
	"math"
	"sync"

	"chronik/internal/base/chunk"
	"chronik/internal/base/vfs"
)

// Only whole blocks are written directly. Suppose that a tail has the bytes from 1,000 to 300,000.
// Those up to 4,096 and those from 299,008 on go through the page cache, and the rest past it. So
// nothing is padded, and no direct write touches a block with earlier records. The write-back ends
// its pieces at blocks, which leaves such edges only to syncs.

// wholeTail is a position after all bytes.
const wholeTail = math.MaxInt64

var loans = sync.Pool{New: func() any { return new(chunk.Loan) }}

// tailError is the error of a write of the tail, whose bytes are still in memory.
type tailError struct{ error }

func (e tailError) Unwrap() error { return e.error }

// opened returns the segment's descriptor, if it has one, without acquiring it.
func (s *SegmentFile) opened() (*watchedFile, bool) {
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	file, open := s.file.(*watchedFile)
	return file, open
}

// flushTail writes a segment's buffered appends, if it has any, to the page cache.
func (s *SegmentFile) flushTail() error {
	file, open := s.opened()
	if !open {
		return nil
	}
	return file.flush(wholeTail, cached)
}

// flush writes the bytes below a position that were appended before the call. After an error they
// stay in the tail.
func (f *tailFile) flush(below int64, way way) error {
	f.mu.Lock()
	done := f.mu.written >= min(below, f.mu.end)
	f.mu.Unlock()
	if done { // return at once, so that a sync does not wait for a large append
		return nil
	}
	f.lock()
	defer f.unlock()
	return f.writeTail(below, way)
}

// writeTail is like flush, for a caller that holds writing. Appends and reads go on meanwhile.
func (f *tailFile) writeTail(below int64, way way) error {
	f.mu.Lock()
	from, to, failed := f.mu.written, min(below, f.mu.end), f.mu.failed
	f.mu.Unlock()
	if from >= to {
		return nil
	}
	err := f.writeRange(from, to, way)
	if err != nil && !failed {
		f.of.log.o.Logger.Error("cannot write appended records; the write-ahead log keeps them",
			"partition", f.of.log.o.Name, "error", err)
	}
	f.mu.Lock()
	t := &f.mu
	if t.failed = err != nil; t.failed {
		f.mu.Unlock()
		return tailError{err}
	}
	t.wrote(to)
	keeps := t.directTo > t.start && f.read.Load() // readers find other bytes in the page cache
	if !keeps {
		t.drop(to)
	}
	f.mu.Unlock()
	if keeps {
		f.of.files.keep(keptWrite{f, to})
	}
	return nil
}

func (f *tailFile) writeRange(from, to int64, way way) error {
	first, end := vfs.WholeBlocks(from, to)
	files := f.of.files
	if way == cached || end-first < max(files.DirectMin, vfs.BlockSize) || !files.tails.writer.Usable(files.fs.Now()) {
		return f.writeCached(from, to)
	}
	f.reserveAhead()
	if err := f.writeCached(from, first); err != nil {
		return err
	}
	if !f.writeDirect(first, end) {
		end = first
	}
	files.tails.direct.Add(end - first)
	return f.writeCached(end, to)
}

// borrowed calls write with a range of the tail.
func (f *tailFile) borrowed(from, to int64, write func(pieces [][]byte) error) error {
	loan := loans.Get().(*chunk.Loan)
	defer loans.Put(loan)
	defer loan.Return()
	f.mu.Lock()
	f.mu.lend(loan, from, to)
	f.mu.Unlock()
	return f.change(from, func() error { return write(loan.Pieces) })
}

func (f *tailFile) writeCached(from, to int64) error {
	if from == to {
		return nil
	}
	return f.borrowed(from, to, func(pieces [][]byte) error { return vfs.WritePieces(f.File, pieces, from) })
}

// writeDirect also ends the trust in the segment's pages. If the written bytes are ever in the page
// cache, they have come from the disk.
func (f *tailFile) writeDirect(from, to int64) (ok bool) {
	l, files := f.of.log, f.of.files
	_ = f.borrowed(from, to, func(pieces [][]byte) error { // ok has the result
		ok = files.tails.writer.Write(f.File, pieces, from, files.fs.Now(), l.o.Logger)
		return nil
	})
	l.mu.Lock()
	f.of.seg.trust.changed()
	l.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if ok {
		f.mu.directFrom, f.mu.directTo = from, to
	} else {
		f.mu.reserved = 0 // ext4 truncates the file after a failed write, which frees the space
	}
	return ok
}

// waitsForDisk reports whether the tail has bytes that would be written directly.
func (s *SegmentFile) waitsForDisk() bool {
	file, open := s.opened()
	if !open || s.files.way() == cached {
		return false
	}
	file.mu.Lock()
	defer file.mu.Unlock()
	return file.mu.unwritten() > 0
}

// directAfter reports whether bytes after a position were written directly.
func (f *tailFile) directAfter(position int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.directTo > position
}

// dropWritten frees the chunks below a position that are only kept for readers.
func (f *tailFile) dropWritten(below int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.drop(below)
}

// writeAtEnd writes an append to the file. If the write fails, the partial data is truncated.
func (f *tailFile) writeAtEnd(b []byte, at int64) error {
	l := f.of.log
	err := f.change(at, func() error {
		_, err := f.File.WriteAt(b, at)
		return err
	})
	if err == nil || l.recovering() { // during recovery, FinishRecovery truncates a partial write
		return err
	}
	if cut := f.truncate(at); cut != nil {
		return fmt.Errorf("%w; cannot remove the partial write: %w; %w", err, cut, ErrFailed)
	}
	l.mu.Lock()
	f.of.seg.changes++ // the size of a sealed segment is that of its file, so the truncation needs a sync
	l.mu.Unlock()
	return err
}

// change runs do, which changes the file from a position on, and records the change as this
// process's own; see trust.
func (f *tailFile) change(at int64, do func() error) error {
	l, s := f.of.log, f.of.seg
	l.beginAppend(s, f.File, at)
	defer l.endAppend(s, at)
	return do()
}

// The methods of vfs.File that need the tail in the file write it first.

func (f *tailFile) flushed(do func() error) error {
	if err := f.flush(wholeTail, f.of.files.way()); err != nil {
		return err
	}
	return do()
}

func (f *tailFile) Sync() error     { return f.flushed(f.File.Sync) }
func (f *tailFile) Datasync() error { return f.flushed(f.File.Datasync) }

func (f *tailFile) WriteBack(offset, length int64) error {
	below, way := int64(wholeTail), f.of.files.way()
	if way == direct {
		below = offset + length
	}
	// No page is lost: the next append or sync tries again, and returns the error.
	_ = f.flush(below, way)
	if f.wroteDirectly(offset+vfs.BlockSize, offset+length) { // the first block can wait for a sync
		return nil
	}
	return f.File.WriteBack(offset, length)
}

// wroteDirectly reports whether the last direct write has covered a range that is not empty.
func (f *tailFile) wroteDirectly(from, to int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.directFrom <= from && from < to && to <= f.mu.directTo
}

// DropCache also drops the chunks that stand in for the pages.
func (f *tailFile) DropCache(offset, length int64) error {
	below := offset + length
	if length == 0 {
		below = wholeTail
	}
	f.dropWritten(below)
	return f.File.DropCache(offset, length)
}

func (f *tailFile) Size() (int64, error) {
	if err := f.flush(wholeTail, cached); err != nil {
		return 0, err
	}
	return f.File.Size()
}

// withoutTail runs a call that changes earlier bytes, once all of them are only in the file.
func (f *tailFile) withoutTail(do func() error) error {
	f.lock()
	defer f.unlock()
	if err := f.writeTail(wholeTail, cached); err != nil {
		return err
	}
	f.mu.Lock()
	f.mu.drop(wholeTail)
	f.mu.directTo = 0
	f.mu.Unlock()
	return do()
}

func (f *tailFile) WriteAt(b []byte, offset int64) (n int, err error) {
	err = f.withoutTail(func() error {
		n, err = f.File.WriteAt(b, offset)
		return err
	})
	return n, err
}

func (f *tailFile) Truncate(size int64) error {
	return f.withoutTail(func() error { return f.truncate(size) })
}

func (f *tailFile) truncate(size int64) error {
	f.mu.Lock()
	f.mu.reserved = 0 // a truncation frees the space after the end
	f.mu.Unlock()
	return f.File.Truncate(size)
}
