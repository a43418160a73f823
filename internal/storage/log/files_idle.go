package log

import (
	"sync"

	"chronik/internal/base/vfs"
)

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
	var wait sync.WaitGroup
	for _, h := range held {
		wait.Go(func() {
			if _, err := h.sync(); err != nil && f.failed != nil {
				f.failed(err)
			}
			h.release()
		})
	}
	wait.Wait()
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
