package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/space"
)

// Open opens the log in a directory, which it creates if necessary. Unless Options.Clean applies,
// it syncs the files, drops them from the page cache and reads them from Options.From on. The log
// ends before the first incomplete group. A *CorruptionError reports damage that a crash cannot
// explain. Call Replay before the first Submit, which starts a new file.
func Open(o Options) (*Log, error) {
	o.setDefaults()
	if err := o.FS.MkdirAll(o.Dir); err != nil {
		return nil, fmt.Errorf("make write-ahead log directory: %w", err)
	}
	l := &Log{o: o, stop: make(chan struct{}), references: make(chan *group, behindMax), called: make(chan struct{}, 1)}
	l.groupLimit = groupLimit(o.Space)
	l.work, l.room = sync.NewCond(&l.mu), sync.NewCond(&l.mu)
	end, err := l.openFiles()
	if err != nil {
		l.files.close()
		return nil, err
	}
	l.mu.next, l.mu.durable = end, end
	l.mu.budget.streams = map[*Stream]bool{}
	l.mu.backlog.limits = newBacklogLimits(&o)
	l.referencesUntil.Store(uint64(end))
	l.files.wake = make(chan struct{}, 1)
	l.files.released = make(chan struct{}, 1)
	l.done.Go(l.makeSpares)
	l.done.Add(2)
	go l.write()
	go l.complete()
	return l, nil
}

// Close makes all submitted records durable and closes the files. If the log has failed, it returns
// that error.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.mu.closed {
		l.mu.Unlock()
		return nil
	}
	l.mu.closed = true
	last := l.mu.next - 1
	l.work.Signal()
	l.room.Broadcast()
	l.mu.Unlock()

	err := l.WaitDurable(context.Background(), last)
	l.fail(ErrClosed)
	// The writer is the only sender, and stops when it sees the error.
	l.done.Wait()
	if l.lazyTimer != nil {
		l.lazyTimer.Stop()
	}
	if l.confirmer.timer != nil {
		l.confirmer.timer.Stop()
	}
	return errors.Join(err, l.files.close())
}

// Abort ends the log without waiting, because nothing can become durable. Close must still be
// called.
func (l *Log) Abort(err error) { l.fail(err) }

// fail ends the log. The first error is kept.
func (l *Log) fail(err error) {
	l.mu.Lock()
	first := l.mu.err == nil
	if first {
		l.mu.err = err
		close(l.stop)
		l.wakeLocked()
		l.work.Broadcast()
		l.room.Broadcast()
	}
	unfinished := l.mu.durable < l.mu.next
	l.mu.Unlock()
	if err == ErrClosed {
		return
	}
	if unfinished && l.o.Empty != nil { // in each call, because any caller may end the process next
		l.confirmFinally()
	}
	if first {
		l.o.Logger.Error("write-ahead log failed", "dir", l.o.Dir, "error", err)
		l.o.Fatal(err)
	}
}

// sleep waits for d. It returns false if the log ends first.
func (l *Log) sleep(d time.Duration) bool {
	pace.SleepOrWake(context.Background(), l.o.Clock, d, l.stop)
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.mu.closed && l.mu.err == nil
}

// openFiles finds the end of the log and sorts the files into those with needed records, spare
// files and leftovers.
func (l *Log) openFiles() (LSN, error) {
	// Sync the directory first. Otherwise a power loss could restore removed files after their
	// numbers have been reused.
	if err := l.syncDir(); err != nil {
		return 0, err
	}
	s, err := scanHeaders(l.o.FS, l.o.Dir)
	if err != nil {
		return 0, err
	}
	if len(s.strays) > 0 {
		l.o.Logger.Warn(
			"ignoring files that the node has not written; keep its directories out of synchronized folders",
			"dir", l.o.Dir, "files", strings.Join(s.strays, ", "))
	}
	if clean, err := l.openClean(s); clean || err != nil {
		return l.o.Clean, err
	}
	// What a killed process wrote may be in the page cache only, even in pages that are marked
	// clean, as after a failed sync. So sync the files and read everything back from the disk,
	// including the headers.
	for _, f := range s.all {
		if err := l.settle(f.path); err != nil {
			return 0, err
		}
	}
	if len(s.all) > 0 {
		if s, err = scanHeaders(l.o.FS, l.o.Dir); err != nil {
			return 0, err
		}
		// Check again: the header that suggested writes after the clean shutdown may have existed
		// only in the page cache.
		if clean, err := l.openClean(s); clean || err != nil {
			return l.o.Clean, err
		}
	}
	l.o.From = max(l.o.From, l.o.Clean)
	l.adopt(s)
	if err := s.cut(l.o.From); err != nil {
		return 0, err
	}
	if err := s.read(l.o.From, nil); err != nil {
		return 0, err
	}
	if n := len(s.run); n > 0 && s.run[n-1].confirmed > s.end {
		last := s.run[n-1]
		detail := fmt.Sprintf("it has lost its last records, %d to %d, which were synced", s.end, last.confirmed-1)
		l.lost = &Loss{CorruptionError{last.path, last.end, detail}, int64(last.confirmed - s.end)}
	}
	l.files.scanned = s.run
	needed := map[string]bool{}
	for _, f := range s.run {
		needed[f.path] = true
		live := &file{header: f.header, name: f.path, size: f.size, used: f.size, inherited: true}
		l.files.mu.live = append(l.files.mu.live, live)
	}
	for _, f := range s.all {
		if needed[f.path] {
			continue
		}
		if err := l.reuseScanned(f); err != nil {
			return 0, err
		}
	}
	return s.end, nil
}

// Loss describes records at the end of the log that were confirmed (confirm.go), and are gone.
type Loss struct {
	CorruptionError
	Records int64
}

// Lost returns what Open has missed, or nil. The first Submit erases the evidence.
func (l *Log) Lost() *Loss { return l.lost }

// reuseScanned reuses a file without needed records. A file whose header cannot be read must go for
// good: the header may become readable again, and have a number that is in use by then. By now,
// scan.cut has found all needed earlier records, and checkDamagedHeaders no later one in this file.
func (l *Log) reuseScanned(f scannedFile) error {
	if !f.unreadable {
		l.reuse(&file{name: f.path, size: f.size, used: f.size}, l.o.FilesMax, l.o.FS.Remove)
		return nil
	}
	l.o.Logger.Warn("removing an unused write-ahead log file that the disk cannot read; check the disk", "file", f.path)
	if err := l.o.FS.Remove(f.path); err != nil {
		return fmt.Errorf("remove write-ahead log: %w", err)
	}
	delete(l.files.mu.oldest, f.path)
	return l.syncDir()
}

// adopt makes new files continue the numbering of the existing ones, whose content may be of any
// age.
func (l *Log) adopt(s *scan) {
	l.files.nextName = s.names
	l.files.mu.oldest = map[string]LSN{}
	for _, f := range s.all {
		l.files.mu.oldest[f.path] = 0
	}
	for _, f := range s.run {
		l.files.number = max(l.files.number, f.number)
	}
}

// openClean opens the log without reading records, if the owner has recorded a clean shutdown at
// Options.Clean. It returns false if the owner has not, or if something was written since.
func (l *Log) openClean(s *scan) (bool, error) {
	if l.o.Clean == 0 || slices.ContainsFunc(s.run, func(f scannedFile) bool { return f.first >= l.o.Clean }) {
		return false, nil
	}
	s.end = l.o.Clean
	if err := s.checkDamagedHeaders(); err != nil {
		return false, err
	}
	l.clean = true
	l.adopt(s)
	for _, f := range s.all {
		if err := l.reuseScanned(f); err != nil {
			return false, err
		}
	}
	return true, l.syncDir()
}

func (l *Log) syncDir() error {
	if err := l.o.FS.SyncDir(l.o.Dir); err != nil {
		return fmt.Errorf("sync write-ahead log directory: %w", err)
	}
	return nil
}

// Clean reports whether the log ended at Options.Clean, so that nothing was written since.
func (l *Log) Clean() bool { return l.clean }

// settle syncs a file and drops it from the page cache.
func (l *Log) settle(name string) error {
	f, err := l.o.FS.OpenReadWrite(name)
	if err != nil {
		return fmt.Errorf("open write-ahead log: %w", err)
	}
	defer f.Close()
	if err := f.Sync(); err != nil {
		return fmt.Errorf("sync write-ahead log %s: %w", name, err)
	}
	if err := f.DropCache(0, 0); err != nil {
		return fmt.Errorf("drop write-ahead log %s from the page cache: %w", name, err)
	}
	return nil
}

// Replay calls fn for the records from LSN from on, in order, as Open found them. It may be called
// repeatedly. It returns the first error of fn.
func (l *Log) Replay(from LSN, fn func(Record) error) error {
	from = max(from, l.o.From)
	s := scan{fs: l.o.FS, dir: l.o.Dir, run: append([]scannedFile(nil), l.files.scanned...), again: true}
	return s.read(from, fn)
}

// Options configures a [Log]. Zero numbers stand for the defaults.
type Options struct {
	FS  vfs.FS
	Dir string // created if missing
	// Remove deletes a file whose records were released; default FS.Remove.
	Remove func(name string) error
	// FileSize is the size of a preallocated and recycled file in bytes; default 64 MiB. A larger
	// group gets a file of its own.
	FileSize int64
	// FilesMax bounds the files with records. At the limit Submit blocks until Release. Default 16.
	FilesMax int
	// GroupBytesMax is the size of the pending group at which Submit blocks; default 4 MiB.
	GroupBytesMax int
	// SparesCache replaces the judgement of Log.SparesCache, for tests. It may be nil.
	SparesCache func() bool
	// If a stream has at least ReferenceBytes in one group commit, the WAL stores a reference to
	// the records instead of a copy. Default 256 KiB, negative for never.
	ReferenceBytes int64
	// ReferenceSyncs is the number of syncs a second up to which smaller shares are stored by
	// reference too, down to an eighth of ReferenceBytes; 0 for never.
	ReferenceSyncs int
	// LazyDelay bounds how long a group of only lazy entries waits for other entries; default 50
	// ms.
	LazyDelay time.Duration
	// Empty is a record without effect, which an idle log appends to confirm its last references
	// (confirm.go). It is nil if the owner stores nothing by reference.
	Empty []byte
	// Clean is the LSN at which the log ended at its last clean shutdown, as recorded by the owner.
	// If nothing was written since, no file is read, Replay returns nothing, and the files are
	// reused. Otherwise Clean is used as From. 0 means that the end is found by reading.
	Clean LSN
	// From is the first LSN that the owner needs. Files that end before it are not read and may be
	// missing. 0 means all existing records; then the owner must check itself that the beginning is
	// not missing.
	From LSN

	Clock  clock.Clock
	Logger *slog.Logger
	// Fatal is called once, on the goroutine that failed, with the error after which nothing
	// becomes durable.
	Fatal func(error)
	// OnFull is called when the log blocks until Release, and repeatedly while the log stays
	// blocked. OnFull must not block.
	OnFull func()
	// OnSynced is called with the log's end after each group is synced, before its entries count as
	// durable. An error is fatal. It may be nil.
	OnSynced func(end LSN) error
	// OwnDisk says that Dir is on a disk of its own, and that its name is durable. If that disk is
	// full, the log calls OnFull and gives up its spare files, since nothing else frees space.
	OwnDisk bool
	// Space owns the space of the disk of Dir. Without it, the log has no reserve files, and
	// preallocates whatever fits.
	Space *space.Disk
	// Starved reports that the owner has too little space to release files, and submits only what
	// frees some. FilesMax then does not apply. It must not block, and may be nil.
	Starved func() bool
}

const (
	defaultFileSize       = 64 << 20
	defaultFilesMax       = 16
	defaultGroupBytesMax  = 4 << 20
	defaultReferenceBytes = 256 << 10
	defaultLazyDelay      = 50 * time.Millisecond

	pageSize      = 4 << 10
	growingEnough = 256 << 10 // size of a growing file that triggers the preallocation of a spare
	spareFilesMin = 2         // files kept for reuse, if that many were used
	buffersMax    = 8         // limit on groups that hold a buffer, from submission until the log is synced
	behindMax     = 4096      // limit on written groups that wait for the sync of a referenced file
	freeGroupsMax = 64        // groups kept for reuse
	spaceRetry    = 50 * time.Millisecond
	fullRetry     = 100 * time.Millisecond
	yieldMax      = 5 * time.Millisecond // after a yield that takes longer, the writer rarely yields
)

func (o *Options) setDefaults() {
	o.FileSize = cmp.Or(o.FileSize, defaultFileSize)
	o.FileSize = max(o.FileSize, 2*headerBlock)
	o.FilesMax = cmp.Or(o.FilesMax, defaultFilesMax)
	o.FilesMax = max(o.FilesMax, 2)
	o.GroupBytesMax = cmp.Or(o.GroupBytesMax, defaultGroupBytesMax)
	o.ReferenceBytes = cmp.Or(o.ReferenceBytes, defaultReferenceBytes)
	o.LazyDelay = cmp.Or(o.LazyDelay, defaultLazyDelay)
	if o.Remove == nil {
		o.Remove = o.FS.Remove
	}
	o.Clock = cmp.Or[clock.Clock](o.Clock, clock.System{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Fatal == nil {
		o.Fatal = func(error) {}
	}
	if o.Starved == nil {
		o.Starved = func() bool { return false }
	}
	if o.OnFull == nil {
		o.OnFull = func() {}
	}
}
