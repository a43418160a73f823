package log

import (
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
)

const (
	// tailAppendMax is the largest append that is buffered in a tail (see tailFile), in bytes.
	// Copying a larger one costs as much as the system call that it saves.
	tailAppendMax = 16 << 10
	// A tail doubles from tailAppendMax up to tailMax bytes. tailsMax limits all tails of a node,
	// and is enough for 1,000 small ones.
	tailMax  = 128 << 10
	tailsMax = 16 << 20
	// tailDelay is the longest time that bytes stay in a tail, and the longest pause between
	// appends that count as frequent. It is long because a busy node can have slow partitions:
	// 20,000 appends a second over 1,000 partitions are 50 ms apart in each.
	tailDelay = time.Second
	// reserveTails is the disk space that is reserved at a time, in multiples of the write buffer's
	// size.
	reserveTails = 8
)

// tailFile is an open segment whose last bytes, the tail, may be in memory. While small appends are
// frequent, the tail turns many of them into one write, and serves the readers at the log's end.
// For example, 1,000 appends of 100 bytes fit in a tail of 128 KiB, and cost one write instead of
// 1,000. All methods behave as if the tail were in the file.
//
// A kill loses the tail, just as a power loss does the page cache: the caller has to keep the bytes
// in the write-ahead log until a sync. Their disk space is reserved beforehand, so that a full disk
// refuses an append and not the later write.
//
// Closing an idle file does not lose its tail: an append marks the handle dirty, a dirty file is
// synced before it is closed, and a sync writes the tail first.
type tailFile struct {
	vfs.File
	of *SegmentFile

	// writing is a one-slot semaphore, held while the file changes. It is taken before mu. All
	// descriptors of a segment share it: the segment may be reopened and appended to while an
	// earlier descriptor is still being closed, and that descriptor's end method would otherwise
	// truncate the new append.
	writing chan struct{}
	excess  bool // end has to free the space beyond the file's end; guarded by writing

	mu struct {
		sync.Mutex
		bytes    []byte      // the tail; nil while appends are rare. Replaced or moved only under writing
		position int64       // position of bytes[0] in the file
		reserved int64       // position below which the file has disk space
		frequent int         // number of consecutive small appends without a pause
		last     int64       // time of the last append, by the file system's clock; see trust
		failed   bool        // the last write of the tail failed
		timer    clock.Timer // runs while there is a tail, or space to free
	}
}

// tailError is the error of a write of the tail, whose bytes are still in memory.
type tailError struct{ error }

func (e tailError) Unwrap() error { return e.error }

// newTailFile wraps a descriptor of a segment. The caller holds Files.mu.
func newTailFile(file vfs.File, of *SegmentFile) *tailFile {
	if of.writing == nil {
		of.writing = make(chan struct{}, 1)
	}
	return &tailFile{File: file, of: of, writing: of.writing}
}

func (f *tailFile) lock()   { f.writing <- struct{}{} }
func (f *tailFile) unlock() { <-f.writing }

// append adds b at p.Position, the file's end, and sets p.InMemory and p.Reserved. After an error
// the file ends at the same position, unless the error is ErrFailed.
func (f *tailFile) append(b []byte, p *Placement, c *Config) error {
	wanted := f.wanted(len(b), c.TailAfter)
	if wanted && f.take(b, p) {
		return nil
	}
	f.lock()
	defer f.unlock()
	if wanted && f.reserve(p, c) && f.take(b, p) {
		return nil
	}
	if err := f.writeTail(); err != nil {
		return err
	}
	if wanted && f.grow(len(b)) && f.reserve(p, c) && f.take(b, p) {
		return nil
	}
	return f.writeAtEnd(b, p.Position)
}

// wanted counts an append of n bytes, and reports whether it should be buffered in the tail. after
// is Config.TailAfter.
func (f *tailFile) wanted(n, after int) bool {
	if after == 0 {
		return false
	}
	now, skips := f.of.log.nowNanos(), f.of.log.o.SyncsSoon
	small := n <= tailAppendMax && (skips == nil || !skips(n))
	f.mu.Lock()
	defer f.mu.Unlock()
	if !small || !recent(f.mu.last, now, tailDelay) {
		f.mu.frequent = 0
	}
	f.mu.frequent, f.mu.last = min(f.mu.frequent+1, after), now
	return small && f.mu.frequent == after
}

// take copies b to the tail, if the tail and the disk have room for it.
func (f *tailFile) take(b []byte, p *Placement) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	t, at := &f.mu, p.Position
	if t.failed || len(b) > cap(t.bytes)-len(t.bytes) || at+int64(len(b)) > t.reserved {
		return false
	}
	if len(t.bytes) == 0 {
		t.position = at
	}
	if at != t.position+int64(len(t.bytes)) {
		panic(fmt.Sprintf("log: append at %d to %s, whose tail ends at %d", at, f.of.path, t.position+int64(len(t.bytes))))
	}
	t.bytes, p.InMemory = append(t.bytes, b...), true
	return true
}

// reserve reserves disk space for an append to the tail. It returns false if there is no tail or no
// space. The caller holds writing.
func (f *tailFile) reserve(p *Placement, c *Config) bool {
	f.mu.Lock()
	reserved, step := f.mu.reserved, reserveTails*int64(cap(f.mu.bytes))
	if f.mu.frequent == 0 { // the last reservation failed
		step = 0
	}
	f.mu.Unlock()
	at, end := p.Position, p.Position+p.Length
	if step == 0 || end <= reserved {
		return step > 0
	}
	end = max(end, min(at+step, c.SegmentBytes, c.RollBytes))
	f.of.neverReserved = false
	err := f.change(at, func() error { return f.File.Allocate(at, end-at) })
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil { // fall back to a plain write, which succeeds or reports the cause
		f.mu.frequent = 0
		return false
	}
	f.mu.reserved, p.Reserved, f.of.reserver = end, end-at, f
	return true
}

// grow enlarges the empty tail as far as the limits allow, and reports whether there is one. n is
// the size of the next append. The caller holds writing.
func (f *tailFile) grow(n int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	t, all := &f.mu, &f.of.files.tails
	size := max(min(2*cap(t.bytes), tailMax), tailAppendMax)
	if 2*n > size { // a tail that takes only one append saves no write
		size *= 2
	}
	more := int64(size - cap(t.bytes))
	if more == 0 {
		return t.bytes != nil
	}
	most := f.of.files.Memory.Scale(tailsMax)
	if size > tailAppendMax { // a first tail saves more writes than a doubled one, so leave room for those
		most /= 2
	}
	if all.Add(more) > most {
		all.Add(-more)
		return t.bytes != nil
	}
	f.startTimerLocked()
	t.bytes = make([]byte, 0, size)
	return true
}

func (f *tailFile) startTimerLocked() {
	if f.mu.timer == nil {
		f.mu.timer = f.of.log.o.Clock.AfterFunc(tailDelay, f.expire)
	}
}

// expire runs every tailDelay. It writes the tail, and frees it if appends are no longer frequent.
func (f *tailFile) expire() {
	f.lock()
	defer f.unlock()
	now := f.of.log.nowNanos()
	f.mu.Lock()
	rare := f.mu.frequent <= 1 || !recent(f.mu.last, now, tailDelay)
	f.mu.Unlock()
	if rare {
		_ = f.end() // the next append or sync tries again, and returns the error
	} else {
		_ = f.writeTail()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.timer != nil {
		f.mu.timer.Reset(tailDelay)
	}
}

// end writes the tail, and frees its memory and the reserved space. The caller holds writing.
func (f *tailFile) end() error {
	f.mu.Lock()
	reserved := f.mu.reserved
	f.mu.reserved = 0 // no further append may go into the tail
	f.mu.Unlock()
	if err := f.writeTail(); err != nil {
		return err
	}
	if f.excess { // its size is unknown
		reserved, f.excess = math.MaxInt64, false
	}
	f.free()
	if f.of.reserver != f { // a later descriptor has reserved space since, which a truncation would free
		return nil
	}
	if f.of.reserver = nil; reserved == 0 {
		return nil
	}
	size, err := f.File.Size()
	if err != nil || size >= reserved {
		return err
	}
	return f.change(size, func() error { return f.File.Truncate(size) })
}

func (f *tailFile) free() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if t := &f.mu; t.timer != nil {
		t.timer.Stop()
		f.of.files.tails.Add(-int64(cap(t.bytes)))
		t.bytes, t.timer = nil, nil
	}
}

// flushTail writes a segment's buffered appends, if it has any.
func (s *SegmentFile) flushTail() error {
	s.files.mu.Lock()
	file, open := s.file.(*watchedFile)
	s.files.mu.Unlock()
	if !open {
		return nil
	}
	return file.flush()
}

// flush writes the bytes that were appended before the call. After an error they stay in the tail.
func (f *tailFile) flush() error {
	f.mu.Lock()
	empty := len(f.mu.bytes) == 0
	f.mu.Unlock()
	if empty { // return at once, so that a sync does not wait for a large append
		return nil
	}
	f.lock()
	defer f.unlock()
	return f.writeTail()
}

// writeTail is like flush, for a caller that holds writing. Appends and reads go on meanwhile.
func (f *tailFile) writeTail() error {
	f.mu.Lock()
	b, at, failed := f.mu.bytes, f.mu.position, f.mu.failed
	f.mu.Unlock()
	if len(b) == 0 {
		return nil
	}
	err := f.write(b, at)
	if err != nil && !failed {
		f.of.log.o.Logger.Error("cannot write appended records; the write-ahead log keeps them",
			"partition", f.of.log.o.Name, "error", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	t := &f.mu
	if t.failed = err != nil; t.failed {
		return tailError{err}
	}
	t.bytes = t.bytes[:copy(t.bytes, t.bytes[len(b):])]
	t.position += int64(len(b))
	return nil
}

// writeAtEnd writes an append to the file. If the write fails, the partial data is truncated.
func (f *tailFile) writeAtEnd(b []byte, at int64) error {
	l := f.of.log
	err := f.write(b, at)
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

func (f *tailFile) write(b []byte, at int64) error {
	return f.change(at, func() error {
		_, err := f.File.WriteAt(b, at)
		return err
	})
}

// change runs do, which changes the file at a position, and records the change as this process's
// own; see trust.
func (f *tailFile) change(at int64, do func() error) error {
	l, s := f.of.log, f.of.seg
	l.beginAppend(s, f, at)
	defer l.endAppend(s, at)
	return do()
}

// The methods of vfs.File for a segment with a tail: reads include the tail, and the other methods
// write it first.

// inFile returns how many bytes of a range are before the tail.
func (f *tailFile) inFile(offset, length int64) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.mu.bytes) == 0 {
		return length
	}
	return min(max(f.mu.position-offset, 0), length)
}

func (f *tailFile) ReadAt(b []byte, offset int64) (int, error) {
	f.mu.Lock()
	t := &f.mu
	before, copied := int64(len(b)), 0
	if len(t.bytes) > 0 {
		before = min(max(t.position-offset, 0), before)
		if from := max(offset-t.position, 0); from < int64(len(t.bytes)) {
			copied = copy(b[before:], t.bytes[from:])
		}
	}
	f.mu.Unlock()
	if before > 0 {
		if n, err := f.File.ReadAt(b[:before], offset); int64(n) < before {
			return n, err
		}
	}
	if n := int(before) + copied; n < len(b) {
		return n, io.EOF
	}
	return len(b), nil
}

func (f *tailFile) Cached(offset, length int64) bool {
	n := f.inFile(offset, length)
	return n == 0 || f.File.Cached(offset, n)
}

// flushed runs a call on the file after the tail is written.
func (f *tailFile) flushed(do func() error) error {
	if err := f.flush(); err != nil {
		return err
	}
	return do()
}

func (f *tailFile) Sync() error     { return f.flushed(f.File.Sync) }
func (f *tailFile) Datasync() error { return f.flushed(f.File.Datasync) }

func (f *tailFile) WriteBack(offset, length int64) error {
	_ = f.flush() // no page is lost; the next append or sync tries again, and returns the error
	return f.File.WriteBack(offset, length)
}

func (f *tailFile) WriteAt(b []byte, offset int64) (int, error) {
	f.lock()
	defer f.unlock()
	if err := f.writeTail(); err != nil {
		return 0, err
	}
	return f.File.WriteAt(b, offset)
}

func (f *tailFile) Size() (int64, error) {
	if err := f.flush(); err != nil {
		return 0, err
	}
	return f.File.Size()
}

func (f *tailFile) Truncate(size int64) error {
	f.lock()
	defer f.unlock()
	if err := f.writeTail(); err != nil {
		return err
	}
	return f.truncate(size)
}

func (f *tailFile) truncate(size int64) error {
	f.mu.Lock()
	f.mu.reserved = 0 // a truncation frees the space after the end
	f.mu.Unlock()
	return f.File.Truncate(size)
}

func (f *tailFile) Close() error {
	f.lock()
	defer f.unlock()
	err := f.end()
	f.free()
	return errors.Join(err, f.File.Close())
}

// sendable returns the file from which a range can be sent. A short range that ends in the tail is
// copied; for a longer one the tail is written.
func (f *watchedFile) sendable(offset, length int64) vfs.File {
	n := f.tailFile.inFile(offset, length)
	if n < length && (length <= tailAppendMax || f.flush() != nil) {
		return vfs.Copied{File: f}
	}
	return f
}
