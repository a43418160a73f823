package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/lists"
	"chronik/internal/base/vfs"
)

const (
	suffix   = ".wal"
	dropStep = 1 << 20
)

// file is a file of the log. The writer owns header, position, growing and fillsUp while the file
// is the last live one.
type file struct {
	header
	f        vfs.File
	name     string
	size     int64 // bytes preallocated or used before; writes below this size do not grow the file
	position int64 // start of the next group
	used     int64 // earlier uses may have left groups below this position
	growing  bool  // the file was not preallocated, and grows with each write
	fillsUp  bool  // it grows, but the writer does not leave it for a spare; see bulk.go
	reserve  bool  // it was a reserve file; see reserve.go

	inherited bool // an earlier process has written its records
}

// write writes b in pieces. For one write of megabytes, Linux allocates huge pages. In a virtual
// machine, the host has often taken those back, and their first use costs six times as much.
func (f *file) write(b []byte, at int64, piece int) error {
	for len(b) > 0 {
		n := min(len(b), piece-int(at%int64(piece)))
		if _, err := f.f.WriteAt(b[:n], at); err != nil {
			return err
		}
		b = b[n:]
		at += int64(n)
	}
	return nil
}

// dropWritten is called after the sync of n more bytes. It drops the file's pages from the page
// cache, dropStep bytes at a time, because only a restart reads them. It stays one step behind the
// writer: to drop very new pages, the kernel has to interrupt all processors.
func (f *file) dropWritten(n int64) {
	from, to := (f.position-n)/dropStep-1, f.position/dropStep-1
	if from = max(from, 0); from < to {
		_ = f.f.DropCache(from*dropStep, (to-from)*dropStep) // only an optimization, so errors are ignored
	}
}

// files is the set of files of a log. Only the writer adds to live, and only Release removes from
// it.
type files struct {
	mu struct {
		sync.Mutex
		live    []*file // files with needed records, in order; the last one is being written
		spare   []*file // preallocated files without needed records
		making  bool
		closed  bool
		retryAt time.Time
		peak    int   // the recent maximum number of live files
		peakAt  int64 // the value of Stats.Files when peak was set

		// oldest has a lower bound on the LSNs in each file that has ever had records, by path.
		oldest    map[string]LSN
		retired   LSN     // see Retire
		unremoved []*file // files that could not be deleted
	}
	scanned   []scannedFile // files found by Open, for Replay
	number    uint64        // the last file number assigned; owned by the writer
	nextName  int           // the highest number used in a file name; guarded by mu
	dirSynced bool          // the name of the directory is synced; owned by the writer
	wake      chan struct{} // wakes makeSpares
	released  chan struct{} // wakes the writer after Release
}

// fileFor returns the file for a group of n bytes from LSN first on, starting a new one if
// necessary.
func (l *Log) fileFor(n int64, first LSN) (*file, error) {
	fs := &l.files
	for {
		fs.mu.Lock()
		var f *file
		if i := len(fs.mu.live) - 1; i >= 0 {
			f = fs.mu.live[i]
		}
		fits := f != nil && f.f != nil && (f.position+n <= max(f.size, l.o.FileSize))
		full := l.fullLocked() && !l.o.Starved()
		if fits && (full || !fs.prefersSpareLocked(f)) {
			fs.mu.Unlock()
			return f, nil
		}
		if !full {
			next := fs.takeSpareLocked(n)
			fs.mu.Unlock()
			return l.startFile(next, n, first)
		}
		fs.mu.Unlock()
		l.stats.fullWaits.Add(1)
		if !l.awaitRelease() {
			return nil, ErrClosed
		}
	}
}

// prefersSpareLocked reports whether the writer should leave a file that still has room.
func (fs *files) prefersSpareLocked(f *file) bool {
	slow := f.growing && !f.fillsUp
	return len(fs.mu.spare) > 0 && (slow || fs.retiredLocked(f))
}

// Full reports whether the log has reached Options.FilesMax.
func (l *Log) Full() bool {
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	return l.fullLocked()
}

// fullLocked counts the files of earlier processes by their size, because each start begins a file.
func (l *Log) fullLocked() bool {
	if len(l.files.mu.live) < l.o.FilesMax {
		return false
	}
	var bytes int64
	for _, f := range l.files.mu.live {
		if f.inherited {
			bytes += min(f.size, l.o.FileSize)
		} else {
			bytes += l.o.FileSize
		}
	}
	return bytes > int64(l.o.FilesMax-1)*l.o.FileSize
}

// awaitRelease waits until files are released. It returns false if the log ends first. It calls
// OnFull repeatedly, because the owner may not be able to release a file before a referenced file
// is synced.
func (l *Log) awaitRelease() bool {
	for {
		l.o.OnFull()
		t := l.o.Clock.NewTimer(fullRetry)
		select {
		case <-l.files.released:
			t.Stop()
			return true
		case <-l.stop:
			t.Stop()
			return false
		case <-t.C():
		}
	}
}

func (fs *files) takeSpareLocked(n int64) *file {
	for i, f := range fs.mu.spare {
		if f.growing || headerBlock+n <= f.size {
			fs.mu.spare = append(fs.mu.spare[:i], fs.mu.spare[i+1:]...)
			return f
		}
	}
	return nil
}

// startFile starts a spare file for a group of n bytes or, if f is nil, a new file that grows with
// each write.
func (l *Log) startFile(f *file, n int64, first LSN) (_ *file, err error) {
	r := &rescue{bytes: n}
	if f == nil {
		name := l.files.newName()
		err = l.whileFull("create", name, r, func() (err error) {
			if f, err = l.create(name); err == nil {
				f.growing = true
			}
			return err
		})
	}
	if err == nil {
		r.name = f.name // the reserve file replaces a file that has no room for its header
		err = l.beginFile(f, first, r)
	}
	if !errors.Is(err, errNoRoom) {
		return f, err
	}
	if f != nil {
		_ = f.f.Close()
	}
	return l.startReserve(r.name, first)
}

// beginFile assigns the next number to a file, and makes its header durable.
func (l *Log) beginFile(f *file, first LSN, r *rescue) error {
	fs := &l.files
	f.header = header{number: fs.number + 1, salt: newSalt(), first: first}
	f.position = headerBlock
	block := make([]byte, headerBlock)
	f.header.encode(block)
	if err := l.writeAt(f, block, 0, 0, r); err != nil {
		return err
	}
	fs.number++
	l.rescued.Store(f.reserve)
	sync := f.f.Datasync
	if f.growing {
		sync = f.f.Sync
	}
	if err := sync(); err != nil {
		return fmt.Errorf("sync write-ahead log %s: %w", f.name, err)
	}
	if err := l.syncNames(f.growing); err != nil {
		return err
	}
	fs.mu.Lock()
	var last vfs.File // the previous file; it is completely synced, and is opened again when it is reused
	if i := len(fs.mu.live) - 1; i >= 0 {
		last, fs.mu.live[i].f = fs.mu.live[i].f, nil
	}
	fs.assertFollowsLocked(f)
	fs.mu.live = append(fs.mu.live, f)
	if _, reused := fs.mu.oldest[f.name]; !reused {
		fs.mu.oldest[f.name] = first
	}
	fs.mu.Unlock()
	if last != nil {
		l.confirmer.writing.Take() // a late confirmation must not reach the file once it is reused
		_ = last.Close()
		l.confirmer.writing.Free()
	}
	l.stats.files.Add(1)
	return nil
}

// syncNames makes the name of a new file durable, and the first time also the name of the
// directory.
func (l *Log) syncNames(newFile bool) error {
	var dirs []string
	if newFile {
		dirs = append(dirs, l.o.Dir)
	}
	if !l.files.dirSynced && !l.o.OwnDisk {
		dirs = append(dirs, path.Dir(l.o.Dir))
	}
	for _, dir := range dirs {
		if err := l.whileFull("sync directory of", dir, nil, func() error { return l.o.FS.SyncDir(dir) }); err != nil {
			return err
		}
	}
	l.files.dirSynced = true
	return nil
}

func (l *Log) create(name string) (*file, error) {
	p := path.Join(l.o.Dir, name)
	f, err := l.o.FS.Create(p)
	if err != nil {
		return nil, err
	}
	return &file{f: f, name: p}, nil
}

func (fs *files) newName() string {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.nextName++
	return fileName(fs.nextName)
}

func fileName(n int) string { return fmt.Sprintf("%08d%s", n, suffix) }

func newSalt() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:]) | 1
}

// Release allows the reuse of files whose records are all below lsn.
func (l *Log) Release(lsn LSN) {
	if l.assertReleasable(lsn) != nil {
		return
	}
	l.mu.Lock()
	clear(l.mu.budget.streams)
	b := &l.mu.backlog
	b.releases, b.streams, b.streamsBefore = b.releases+1, 0, b.streams
	l.mu.Unlock()
	fs := &l.files
	var free []*file
	fs.mu.Lock()
	// Keep as many spare files as were recently in use. They will be needed again, and
	// preallocating a file costs the disk as much as filling it with records. The recent peak is
	// used because Release is called irregularly while replicas are copied.
	if used := l.stats.files.Load(); len(fs.mu.live) >= fs.mu.peak || used-fs.mu.peakAt > 2*int64(min(l.o.FilesMax, defaultFilesMax)) {
		fs.mu.peak, fs.mu.peakAt = len(fs.mu.live), used
	}
	keep := max(spareFilesMin, fs.mu.peak)
	for len(fs.mu.live) >= 2 && fs.mu.live[1].first <= lsn {
		free = append(free, fs.mu.live[0])
		fs.mu.live = fs.mu.live[1:]
	}
	fs.mu.Unlock()
	for _, f := range free {
		l.reuse(f, keep, l.o.Remove)
	}
	if len(free) > 0 {
		chans.Signal(fs.released)
	}
}

// NeededFiles returns the paths of the files whose records are not released.
func (l *Log) NeededFiles() []string {
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	return lists.Map(l.files.mu.live, func(f *file) string { return f.name })
}

// releasable reports whether releasing all durable records would free a file.
func (l *Log) releasable() bool {
	durable := l.Durable()
	fs := &l.files
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return len(fs.mu.live) >= 2 && fs.mu.live[1].first <= durable
}

// reuse keeps a file without needed records as a spare, or removes it if it is retired or there
// are enough spares.
func (l *Log) reuse(f *file, enough int, remove func(name string) error) {
	fs := &l.files
	if fs.assertUnneeded(f) != nil {
		return
	}
	// A file that has grown to almost the full size is as good as a preallocated one, once
	// clearTail has added the rest.
	if rest := l.o.FileSize - f.position; f.growing && !f.reserve && rest >= 0 && rest <= l.o.FileSize/spareFrom && l.mayPreallocate() {
		f.size, f.used, f.growing = l.o.FileSize, l.o.FileSize, false
	}
	if f.size == l.o.FileSize && f.f == nil {
		if in, err := l.o.FS.OpenReadWrite(f.name); err == nil {
			f.f = in
		}
	}
	usable := f.f != nil && f.size == l.o.FileSize && l.clearTail(f) == nil
	fs.mu.Lock()
	keep := usable && !fs.mu.closed && len(fs.mu.spare) < enough && !fs.retiredLocked(f)
	if keep {
		fs.mu.spare = append(fs.mu.spare, f)
	}
	fs.mu.Unlock()
	if !keep {
		l.remove(f, remove)
	}
}

// dropSpare deletes a spare file, if there is one.
func (l *Log) dropSpare() {
	l.files.mu.Lock()
	f := l.files.takeSpareLocked(0)
	l.files.mu.Unlock()
	if f != nil {
		l.remove(f, l.o.FS.Remove)
	}
}

func (fs *files) close() error {
	fs.mu.Lock()
	fs.mu.closed = true
	lists := [][]*file{fs.mu.live, fs.mu.spare}
	fs.mu.live, fs.mu.spare = nil, nil
	fs.mu.Unlock()
	var errs []error
	for _, list := range lists {
		for _, f := range list {
			if f.f != nil {
				errs = append(errs, f.f.Close())
			}
		}
	}
	return errors.Join(errs...)
}
