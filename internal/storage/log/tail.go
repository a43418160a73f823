package log

import (
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
)

const (
	// smallAppend is the largest append that a tail (see tailFile) takes on the way to the page
	// cache, in bytes. Copying a larger one costs as much as the system call that it saves.
	smallAppend = 16 << 10
	// tailDelay is the longest time between two writes of a tail, and the longest pause between
	// appends that count as frequent. It is long because a busy node can have slow partitions:
	// 20,000 appends a second over 1,000 partitions are 50 ms apart in each.
	tailDelay = time.Second
)

// tailFile is an open segment whose last bytes, the tail, may be in chunks of the node's pool
// (tail_pool.go). While appends are frequent, the tail turns many of them into one write, and
// serves the readers at the log's end. For example, 1,000 appends of 100 bytes cost one write
// instead of 1,000. All methods behave as if the tail were in the file.
//
// A kill loses the tail, just as a power loss does the page cache: the caller has to keep the bytes
// in the write-ahead log, or withhold their acknowledgement, until a sync. Their disk space is
// reserved beforehand, so that a full disk refuses an append and not the later write.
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
	excess  bool  // end has to free the space beyond the file's end; guarded by writing
	step    int64 // size of the last reservation; 0 unless tailPool counts the tail. Guarded by writing
	limit   int64 // the size at which the segment rolls; guarded by writing
	ticked  int64 // the tail's written end when expire last ran; guarded by writing

	read    atomic.Bool  // the log was read here since the tail began, unlike most of a follower's
	dropped atomic.Int64 // time of the last DropWrittenBack, by the file system's clock

	mu struct {
		sync.Mutex
		tail
		unreported int64       // reserved space that no Placement has reported
		reserved   int64       // position below which the file has disk space
		frequent   int         // number of consecutive suitable appends without a pause
		last       int64       // time of the last append, by the file system's clock; see trust
		failed     bool        // the last write of the tail failed
		timer      clock.Timer // runs while there is a tail, or space to free
	}
}

// newTailFile wraps a descriptor of a segment. The caller holds Files.mu.
func newTailFile(file vfs.File, of *SegmentFile) *tailFile {
	if of.writing == nil {
		of.writing = make(chan struct{}, 1)
	}
	f := &tailFile{File: file, of: of, writing: of.writing}
	f.mu.pool = &of.files.tails
	return f
}

func (f *tailFile) lock()   { f.writing <- struct{}{} }
func (f *tailFile) unlock() { <-f.writing }

// append adds b at p.Position, the file's end, and sets p.InMemory and p.Reserved. After an error
// the file ends at the same position, unless the error is ErrFailed.
func (f *tailFile) append(b []byte, p *Placement, c *Config) error {
	way := f.of.files.way()
	wanted := f.wanted(len(b), c.TailAfter, way)
	if wanted && f.take(b, p, way) {
		return nil
	}
	f.lock()
	defer f.unlock()
	if wanted = wanted && f.reserve(p, c); wanted && f.take(b, p, way) {
		return nil
	}
	if err := f.writeTail(wholeTail, cached); err != nil { // a direct write would wait for the disk
		return err
	}
	if wanted && f.take(b, p, way) {
		return nil
	}
	f.dropWritten(wholeTail)
	return f.writeAtEnd(b, p.Position)
}

// wanted counts an append of n bytes, and reports whether it should go to the tail. after is
// Config.TailAfter.
func (f *tailFile) wanted(n, after int, way way) bool {
	if after == 0 {
		return false
	}
	now, skips := f.of.log.nowNanos(), f.of.log.o.SyncsSoon
	suits := way == direct || n <= smallAppend && (skips == nil || !skips(n))
	f.mu.Lock()
	defer f.mu.Unlock()
	if !suits || !recent(f.mu.last, now, tailDelay) {
		f.mu.frequent = 0
	}
	count := 1
	if way == direct && f.mu.frequent > 0 { // each of 1,000 partitions would take pages for a second
		count += 2 * n / vfs.BlockSize
	}
	f.mu.frequent = min(f.mu.frequent+count, after)
	f.mu.last = now
	return suits && f.mu.frequent == after
}

// take copies b to the tail, if the pool and the disk have room for it.
func (f *tailFile) take(b []byte, p *Placement, way way) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := &f.mu
	p.InMemory = !t.failed && p.Position+p.Length <= t.reserved && t.add(b, p.Position, f.of.files.tailLimits(way))
	p.Reserved += t.unreported
	t.unreported = 0
	return p.InMemory
}

// reserve reserves disk space for an append to the tail. It returns false if the node has too many
// tails, or no space. The caller holds writing.
func (f *tailFile) reserve(p *Placement, c *Config) bool {
	at, end := p.Position, p.Position+p.Length
	f.mu.Lock()
	reserved, stored := f.mu.reserved, at-f.mu.unwritten()
	f.mu.Unlock()
	if end <= reserved {
		return true
	}
	if f.step = f.of.files.nextStep(f.step, f.of.log.o.Clock); f.step == 0 {
		return false
	}
	f.limit, f.of.neverReserved = min(c.SegmentBytes, c.RollBytes), false
	return f.allocate(stored, max(at, reserved), max(end, f.stepEnd(end-1)))
}

// stepEnd returns the end of a reservation that reaches up to a step beyond a position. Each one
// is an extent of its own on the disk. If they end at round positions, as the pieces of direct
// writes do, no piece is split in two. The caller holds writing.
func (f *tailFile) stepEnd(position int64) int64 {
	unit := max(f.step/2, reserveMin)
	return min((position+f.step)/unit*unit, f.limit)
}

// reserveAhead renews a reservation that is half used, before a direct write. An append would have
// to wait for that write to do so. The caller holds writing.
func (f *tailFile) reserveAhead() {
	f.mu.Lock()
	reserved, stored, end := f.mu.reserved, f.mu.written, f.mu.end
	f.mu.Unlock()
	if reserved < end || reserved-end > f.step/2 { // the first means that the tail is ending
		return
	}
	f.step = f.of.files.nextStep(f.step, f.of.log.o.Clock)
	if to := f.stepEnd(end); to > reserved {
		f.allocate(stored, reserved, to)
	}
}

// allocate reserves a range, and reports whether it has. stored is the file's size.
func (f *tailFile) allocate(stored, from, to int64) bool {
	err := f.change(stored, func() error { return f.File.Allocate(from, to-from) })
	f.mu.Lock()
	defer f.mu.Unlock()
	f.startTimerLocked()
	if err != nil { // fall back to a plain write, which succeeds or reports the cause
		f.mu.frequent = 0
		return false
	}
	f.mu.reserved, f.of.reserver = to, f
	f.mu.unreported += to - from
	return true
}

func (f *tailFile) startTimerLocked() {
	if f.mu.timer == nil {
		f.mu.timer = f.of.log.o.Clock.AfterFunc(tailDelay, f.expire)
	}
}

// expire runs every tailDelay. It writes the tail, and ends it if appends are no longer frequent.
func (f *tailFile) expire() {
	f.lock()
	defer f.unlock()
	now := f.of.log.nowNanos()
	f.mu.Lock()
	rare := f.mu.frequent <= 1 || !recent(f.mu.last, now, tailDelay)
	busy := f.mu.written != f.ticked
	f.ticked = f.mu.written
	f.mu.Unlock()
	switch {
	case rare:
		_ = f.end() // the next append or sync tries again, and returns the error
	case !busy || f.of.files.way() == cached: // otherwise the write-back comes soon
		_ = f.writeTail(wholeTail, cached) // likewise
		f.dropWritten(wholeTail)
		f.ticked = f.writtenEnd()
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
	if err := f.writeTail(wholeTail, cached); err != nil {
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

// free discards the tail. The caller holds writing.
func (f *tailFile) free() {
	if f.step > 0 {
		f.of.files.tails.end(f.step)
		f.step = 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.discard()
	f.read.Store(false)
	if f.mu.timer != nil {
		f.mu.timer.Stop()
		f.mu.timer = nil
	}
}

func (f *tailFile) writtenEnd() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.written
}

func (f *tailFile) Close() error {
	f.lock()
	defer f.unlock()
	err := f.end()
	f.free()
	return errors.Join(err, f.File.Close())
}
