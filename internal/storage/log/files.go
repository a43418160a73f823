package log

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"chronik/internal/base/memory"
	"chronik/internal/base/vfs"
)

// Files is a bounded set of open files, shared by the logs of a node. Files are opened on demand,
// and closed if too many are open and they are not in use.
//
// A file with unsynced writes is synced before it is closed, because the kernel reports a failed
// writeback only to descriptors that were open at that time (fsync(2)).
type Files struct {
	// Memory is the node's memory limit, which lowers the limits on the tails of all
	// segments (tail_pool.go). It must be set before the first use.
	Memory memory.Limit
	// SparesCache reports whether busy segments should be written past the page cache. It must not
	// block, and may be nil. DirectMin is the least size of such a write, in bytes: a quiet
	// partition never gathers that much, and keeps its pages. Set both before the first use.
	SparesCache func() bool
	DirectMin   int64

	fs         vfs.FS
	limit      int
	failed     func(error)
	tails      tailPool
	directPool int64 // the constant, except in tests
	parents    parents
	forced     atomic.Int64  // see ForcedSyncs
	done       chan struct{} // closed by Close, which ends the pause between two steps of shrink

	mu struct {
		sync.Mutex
		open int
		// Open files that are not in use, least recently used first: dirty holds the files with
		// unsynced writes, and clean the others.
		clean, dirty ring
		flushing     chan struct{} // closed when the running flush of dirty files ends; nil if none runs
		closed       bool
		freeing      []vfs.File // unlinked files whose blocks are being freed; see discard
		freeingBytes int64      // total size of the files in freeing
		hurry        bool       // free blocks without regard to syncs; see Hurry
	}
}

// NewFiles returns a set that keeps at most limit files open, unless more are in use. failed, which
// may be nil, is called if the sync before closing a file fails; the next sync of that file fails,
// too.
func NewFiles(fs vfs.FS, limit int, failed func(error)) *Files {
	f := &Files{fs: fs, limit: max(limit, 8), failed: failed, directPool: directPool, done: make(chan struct{})}
	f.parents.syncing = make(chan struct{}, 1)
	f.mu.clean.init()
	f.mu.dirty.init()
	return f
}

// Close closes the idle files; a file in use is closed when it is released. Close does not sync.
func (f *Files) Close() error {
	f.mu.Lock()
	if !f.mu.closed {
		close(f.done)
	}
	f.mu.closed = true
	victims := append(f.mu.clean.takeLocked(f.mu.clean.n), f.mu.dirty.takeLocked(f.mu.dirty.n)...)
	f.mu.Unlock()
	closeAll(victims)
	f.tails.close()
	return nil
}

// ForcedSyncs returns the number of files that were synced only to make room for others.
func (f *Files) ForcedSyncs() int64 { return f.forced.Load() }

// handle is a file of a log, whether it is open or not.
type handle struct {
	files *Files
	path  string
	// segment is set if the handle refers to a segment's data file; see watchedFile.
	segment *SegmentFile

	// Guarded by Files.mu.
	file     vfs.File      // nil if not open
	opening  chan struct{} // closed when the file has been opened; nil unless it is being opened
	refs     int
	in       *ring // the ring of idle files that holds the handle; nil if in use or not open
	next     *handle
	prev     *handle
	dirty    bool // written since the last sync began
	synced   bool // not written since the last successful sync
	removed  bool // unlinked: closed with the last reference, and never opened again
	nameless bool // the file was removed and has no other name

	syncing chan struct{} // one slot: serializes syncs
	syncErr error         // the error of the first failed sync; guarded by syncing
}

func (f *Files) handle(path string) handle {
	return handle{files: f, path: path, syncing: make(chan struct{}, 1)}
}

// sync makes earlier writes durable. After a failed sync, the kernel marks the pages clean and
// reports the error once. Therefore syncs are serialized, and none succeeds after a failed one.
// opened is false if the file could not be opened.
func (h *handle) sync() (opened bool, err error) {
	h.syncing <- struct{}{}
	defer func() { <-h.syncing }()
	if h.syncErr != nil {
		return true, h.syncErr
	}
	if h.settled() {
		return true, nil
	}
	file, err := h.acquire()
	if err != nil {
		return false, err
	}
	h.clean()
	// If only writing the buffered appends failed, no page is lost, so the sync can be repeated.
	if err = file.Datasync(); errors.As(err, new(tailError)) {
		h.releaseDirty()
		return true, fmt.Errorf("sync %s: %w", h.path, err)
	} else if err != nil {
		h.syncErr = fmt.Errorf("sync %s: %w", h.path, err)
	}
	h.releaseAfter(false, err == nil)
	return true, h.syncErr
}

// settled reports whether the file is closed and needs no sync.
func (h *handle) settled() bool {
	h.files.mu.Lock()
	defer h.files.mu.Unlock()
	return h.file == nil && h.synced
}

// acquire returns the file, opened if necessary, and keeps it open until release.
func (h *handle) acquire() (vfs.File, error) {
	return h.open(func() (vfs.File, error) { return h.files.fs.OpenReadWrite(h.path) })
}

// create creates and acquires the file. An existing file is a leftover and is truncated, unless
// keep is set.
func (h *handle) create(keep bool) (vfs.File, error) {
	return h.open(func() (vfs.File, error) {
		if file, err := h.files.fs.Create(h.path); err == nil {
			return file, nil
		}
		file, err := h.files.fs.OpenReadWrite(h.path)
		if err != nil {
			// Repeat the call, so that the caller gets the error of creating the file.
			return h.files.fs.Create(h.path)
		}
		if keep {
			return file, nil
		}
		if err := file.Truncate(0); err != nil {
			_ = file.Close()
			return nil, err
		}
		return file, nil
	})
}

func (h *handle) open(do func() (vfs.File, error)) (vfs.File, error) {
	f := h.files
	f.mu.Lock()
	for h.file == nil && h.opening != nil {
		wait := h.opening
		f.mu.Unlock()
		<-wait
		f.mu.Lock()
	}
	if h.file != nil {
		h.refs++
		h.unlinkLocked()
		file := h.file
		f.mu.Unlock()
		return file, nil
	}
	if h.removed || f.mu.closed {
		f.mu.Unlock()
		return nil, fmt.Errorf("open %s: %w", h.path, ErrClosed)
	}
	done := make(chan struct{})
	h.opening = done
	f.mu.open++
	f.mu.Unlock()
	f.makeRoom()

	file, err := do()

	f.mu.Lock()
	h.opening = nil
	if err != nil {
		f.mu.open--
		if h.removed && notExist(err) { // the file was unlinked meanwhile
			err = fmt.Errorf("open %s: %w", h.path, ErrClosed)
		}
	} else {
		file = h.watch(file)
		h.file = file
		h.refs++
	}
	f.mu.Unlock()
	close(done)
	if err != nil {
		return nil, err
	}
	return file, nil
}

// adopt gives the handle an open file that will be renamed to the handle's path, and acquires it.
func (h *handle) adopt(file vfs.File) {
	f := h.files
	f.mu.Lock()
	h.file, h.refs = h.watch(file), 1
	f.mu.open++
	f.mu.Unlock()
	f.makeRoom()
}

// retire marks the file as unlinked, like remove. It also waits until no goroutine is opening the
// path for this handle, so that another file may take over the path.
func (h *handle) retire() {
	f := h.files
	f.mu.Lock()
	h.removed = true
	for h.opening != nil {
		wait := h.opening
		f.mu.Unlock()
		<-wait
		f.mu.Lock()
	}
	victims := h.dropLocked()
	f.mu.Unlock()
	closeAll(victims)
}

// release ends the use of the file after acquire.
func (h *handle) release() { h.releaseAfter(false, false) }

// releaseDirty is like release, after a write to the file.
func (h *handle) releaseDirty() { h.releaseAfter(true, false) }

// releaseAfter releases the file after the caller has written to it, synced it, or neither.
func (h *handle) releaseAfter(wrote, synced bool) {
	f := h.files
	f.mu.Lock()
	h.dirty = h.dirty || wrote
	h.synced = (h.synced || synced) && !h.dirty
	h.refs--
	if h.refs < 0 {
		panic("log: file released twice: " + h.path)
	}
	var victims []vfs.File
	var discarded vfs.File
	if h.refs == 0 {
		if h.removed || f.mu.closed {
			if h.nameless {
				discarded = h.file
			} else {
				victims = append(victims, h.file)
			}
			h.file = nil
			f.mu.open--
		} else {
			h.linkLocked()
			victims = f.mu.clean.takeLocked(f.mu.open - f.limit)
		}
	}
	f.mu.Unlock()
	closeAll(victims)
	if discarded != nil {
		f.discard(discarded)
	}
}

// clean clears the dirty flag. Call it before a sync, so that writes during the sync set the flag
// again.
func (h *handle) clean() {
	h.files.mu.Lock()
	h.dirty = false
	h.files.mu.Unlock()
}

// remove marks the file as unlinked. Its users keep it open.
func (h *handle) remove() {
	f := h.files
	f.mu.Lock()
	h.removed = true
	victims := h.dropLocked()
	f.mu.Unlock()
	closeAll(victims)
}

// forget closes the file without a sync unless it is in use. The caller must not need any unsynced
// write.
func (h *handle) forget() {
	h.files.mu.Lock()
	victims := h.dropLocked()
	h.files.mu.Unlock()
	closeAll(victims)
}

func (h *handle) dropLocked() []vfs.File {
	if h.in == nil {
		return nil
	}
	h.unlinkLocked()
	file := h.file
	h.file = nil
	h.files.mu.open--
	return []vfs.File{file}
}

func closeAll(files []vfs.File) {
	for _, file := range files {
		_ = file.Close() // the error does not matter: the file is synced, or no longer needed
	}
}

// flushFiles is how many dirty files are synced concurrently if no clean ones can be closed. File
// systems commit concurrent syncs together.
const flushFiles = 32

// ring is a list of idle files, least recently used first. It does not allocate. Guarded by
// Files.mu.
type ring struct {
	root handle
	n    int
}

func (r *ring) init() { r.root.next, r.root.prev = &r.root, &r.root }

// takeLocked removes up to n files and returns them to be closed.
func (r *ring) takeLocked(n int) []vfs.File {
	var files []vfs.File
	for ; n > 0 && r.n > 0; n-- {
		files = append(files, r.root.next.dropLocked()...)
	}
	return files
}

// linkLocked appends a file that is no longer in use to its ring.
func (h *handle) linkLocked() {
	h.in = &h.files.mu.clean
	if h.dirty {
		h.in = &h.files.mu.dirty
	}
	root := &h.in.root
	h.prev, h.next = root.prev, root
	h.prev.next, root.prev = h, h
	h.in.n++
}

func (h *handle) unlinkLocked() {
	if h.in == nil {
		return
	}
	h.prev.next, h.next.prev = h.next, h.prev
	h.in.n--
	h.in, h.next, h.prev = nil, nil, nil
}

// makeRoom closes idle files until at most limit are open. If only dirty files are left, the first
// caller syncs some of them, and other callers wait for these syncs.
func (f *Files) makeRoom() {
	for {
		f.mu.Lock()
		victims := f.mu.clean.takeLocked(f.mu.open - f.limit)
		full, flushing := f.mu.open > f.limit, f.mu.flushing
		var dirty []*handle
		if full && flushing == nil {
			dirty = f.mu.dirty.holdLocked(flushFiles)
		}
		if len(dirty) > 0 {
			f.mu.flushing = make(chan struct{})
		}
		f.mu.Unlock()
		closeAll(victims)
		switch {
		case len(dirty) > 0:
			f.flush(dirty)
		case full && flushing != nil:
			<-flushing
		default: // below the limit, or all files are in use
			return
		}
	}
}

// holdLocked acquires the first n files, which are open.
func (r *ring) holdLocked(n int) []*handle {
	var held []*handle
	for ; n > 0 && r.n > 0; n-- {
		h := r.root.next
		h.unlinkLocked()
		h.refs++
		held = append(held, h)
	}
	return held
}

// flush syncs acquired files and releases them.
func (f *Files) flush(held []*handle) {
	f.forced.Add(int64(len(held)))
	err := vfs.SyncAll(held, nil, func(h *handle) error {
		defer h.release()
		_, err := h.sync()
		return err
	})
	if err != nil && f.failed != nil {
		f.failed(err)
	}
	f.mu.Lock()
	close(f.mu.flushing)
	f.mu.flushing = nil
	f.mu.Unlock()
}

// crowded reports whether more than half of the allowed files are in use. Callers should then
// release their files quickly.
func (f *Files) crowded() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.open-f.mu.clean.n-f.mu.dirty.n > f.limit/2
}
