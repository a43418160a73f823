package log

import (
	"errors"
	"io"

	"chronik/internal/base/chunk"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// inFile returns how many bytes of a range are before the tail.
func (f *tailFile) inFile(offset, length int64) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.before(offset, length)
}

// inFile returns how many bytes of a range are read from the file itself.
func inFile(file vfs.File, offset, length int64) int64 {
	if w, ok := file.(*watchedFile); ok {
		return w.inFile(offset, length)
	}
	return length
}

// noteRead records that a segment has a reader. file may be nil.
func noteRead(file vfs.File, offset, length int64) {
	w, ok := file.(*watchedFile)
	if !ok {
		return
	}
	if !w.read.Load() {
		w.read.Store(true)
	}
	stored := w.inFile(offset, length)
	if stored == 0 {
		return
	}
	l, pool := w.of.log, &w.of.files.tails
	l.mu.Lock()
	hasTails, dropped := l.mu.config.TailAfter > 0, w.of.seg.dropped
	l.mu.Unlock()
	switch {
	case hasTails:
		pool.storedReads.Add(stored)
	case offset < dropped:
		pool.droppedReads.Add(min(stored, dropped-offset))
	}
}

// TakeLateReads returns how many bytes readers have not found in a tail since the last call. In a
// log that has no tails, all readers use the files, so only bytes count that DropWrittenBack has
// passed.
func (f *Files) TakeLateReads() (stored, dropped int64) {
	return f.tails.storedReads.Swap(0), f.tails.droppedReads.Swap(0)
}

// copyTail copies the part of a range that is in the tail to its place in b, after before bytes.
func (f *tailFile) copyTail(b []byte, offset int64) (before, copied int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := &f.mu
	before = int(t.before(offset, int64(len(b))))
	end := min(offset+int64(len(b)), t.end)
	for at := offset + int64(before); at < end && before < len(b); {
		n := copy(b[at-offset:end-offset], t.chunks[t.index(at)].Bytes[at%chunk.Size:])
		copied += n
		at += int64(n)
	}
	return before, copied
}

func (f *tailFile) ReadAt(b []byte, offset int64) (int, error) {
	before, copied := f.copyTail(b, offset)
	return readBefore(f.File, b, offset, before, copied)
}

// readBefore completes a read after copyTail.
func readBefore(file io.ReaderAt, b []byte, offset int64, before, copied int) (int, error) {
	if before > 0 {
		if n, err := file.ReadAt(b[:before], offset); n < before {
			return n, err
		}
	}
	if n := before + copied; n < len(b) {
		return n, io.EOF
	}
	return len(b), nil
}

func (f *tailFile) Cached(offset, length int64) bool {
	n := f.inFile(offset, length)
	return n == 0 || f.File.Cached(offset, n)
}

// recentFile is the file of a Slice that ends in the tail. It holds no chunks, so its bytes can
// leave the tail before they are sent. They may then come from the disk, and are verified first.
// It is a chunk.Lender, for one goroutine at a time.
type recentFile struct {
	vfs.Copied // the file may not have the bytes yet
	file       *watchedFile
	from, to   int64        // the slice
	stop       kafka.Offset // at its end
	sound      int64        // the file's bytes below this position may be used
}

var _ chunk.Lender = (*recentFile)(nil)

func (r *recentFile) Under() vfs.File { return r.file }

func (r *recentFile) Lend(to *chunk.Loan, offset, length int64) bool {
	r.file.mu.Lock()
	defer r.file.mu.Unlock()
	t := &r.file.mu
	if t.before(offset, length) > 0 || offset+length > t.end {
		return false
	}
	t.lend(to, offset, offset+length)
	return true
}

func (r *recentFile) Stored(offset, length int64) (int64, error) {
	n := r.file.inFile(offset, length)
	if n == 0 { // only a truncation ends a tail before the slice
		return 0, io.ErrUnexpectedEOF
	}
	return n, r.verifyBelow(offset + n)
}

func (r *recentFile) ReadAt(b []byte, offset int64) (int, error) {
	before, copied := r.file.copyTail(b, offset)
	if before > 0 {
		if err := r.verifyBelow(offset + int64(before)); err != nil {
			return 0, err
		}
	}
	return readBefore(r.file, b, offset, before, copied)
}

func (r *recentFile) verifyBelow(end int64) error {
	if end <= r.sound {
		return nil
	}
	l := r.file.of.log
	err := errSuspect
	for try := 0; try < suspectMax && errors.Is(err, errSuspect); try++ { // the index may have been rebuilt
		err = l.verify(r.file.of.seg, l.Generation(), r.sound, end)
	}
	if err != nil && r.file.of.gone() {
		end, err = r.to, r.verifyBatches()
	}
	if err != nil {
		return l.unverified(err)
	}
	r.sound = end
	return nil
}

// verifyBatches checks the slice without the index, which has been deleted with its segment.
func (r *recentFile) verifyBatches() error {
	batches := batchReader{scanner: newScanner(r.file.of.path, r.file, r.from, r.to, 0)}
	defer batches.close()
	for {
		b, _, err := batches.nextVerified()
		if b == nil || err != nil {
			return err
		}
		if b.NextOffset() > r.stop {
			return batches.corrupt("unexpected offset %d of a batch", b.BaseOffset())
		}
	}
}
