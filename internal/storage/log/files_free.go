package log

import (
	"path"
	"strings"
	"time"

	"chronik/internal/base/vfs"
)

// File systems that tell the disk which blocks are free (the mount option discard) hold up all
// syncs for a fifth of a second when a gigabyte is deleted at once. So a large file is deleted in
// steps: its name first, and then its blocks from the end, while it is still open. If the process
// exits meanwhile, the file system frees the rest.
//
// A step also frees the file's cached pages. Many virtual machines hand free memory back to their
// host every two seconds (free page reporting), and their disk may stand still meanwhile. Suppose
// that a topic with 2.6 GB in the page cache is freed at 200 MB/s. Each step takes a millisecond,
// and yet syncs wait for up to a quarter of a second, at other times. The steps' duration does not
// show that cost, so cached steps have a slower pace of their own.
const (
	// freeAtOnce is the size up to which a file is deleted at once.
	freeAtOnce = 4 << 20
	// freePause and freePauseMax are the bounds of the pause after a step.
	freePause    = 4 * time.Millisecond
	freePauseMax = 200 * time.Millisecond
	// freeIdle is the ratio of a pause to the duration of the step before it. Syncs wait during a
	// step.
	freeIdle = 20
	// freeWithin is the time in which all waiting blocks should be freed. The more bytes wait, the
	// shorter the pauses.
	freeWithin = 10 * time.Second
	// freeCachedPause is the pause after a step that was cached, which frees 20 MB/s. Retention may
	// delete faster than that, so it applies only to the last freeCachedMax bytes that wait, and
	// while few files do.
	freeCachedPause = 100 * time.Millisecond
	freeCachedMax   = 3 << 30
	// freeMax is the maximum number of files that can wait to be freed in steps. Further files are
	// deleted at once.
	freeMax = 128
)

// freeStep is the number of bytes freed in one step. Steps are aligned to it, because the kernel
// zeroes the rest of a cached folio that a truncation cuts, even if a socket has yet to send these
// bytes.
var freeStep = vfs.FolioMax

// deleteNames unlinks the files of segments by calling remove. It keeps large files open meanwhile,
// so that their blocks can be freed in steps after the last reader is done.
func (l *Log) deleteNames(segments []*segment, remove func() error) error {
	var held []*handle
	for _, s := range segments {
		if s.sizeOf(l) <= freeAtOnce || len(held) == freeMax {
			continue
		}
		if _, err := s.data.acquire(); err == nil {
			held = append(held, &s.data.handle)
		}
	}
	for _, s := range segments {
		s.data.remove()
		s.indexFile.remove()
	}
	err := remove()
	for _, h := range held {
		if err == nil {
			h.files.mu.Lock()
			h.nameless = true
			h.files.mu.Unlock()
		}
		h.release()
	}
	return err
}

// RemoveAll removes the directory of a log that is not open. Large files are deleted in steps.
func (f *Files) RemoveAll(dir string) error {
	names, _ := f.fs.ReadDir(dir)
	var large []vfs.File
	for _, name := range names {
		if len(large) == freeMax || !strings.HasSuffix(name, dataSuffix) {
			continue
		}
		large = f.appendLarge(large, path.Join(dir, name))
	}
	return f.discardAfter(f.fs.RemoveAll(dir), large)
}

// Remove removes a file that is not open. A large one is deleted in steps.
func (f *Files) Remove(name string) error {
	large := f.appendLarge(nil, name)
	return f.discardAfter(f.fs.Remove(name), large)
}

// appendLarge opens a file if it has to be deleted in steps.
func (f *Files) appendLarge(large []vfs.File, name string) []vfs.File {
	if info, err := f.fs.Stat(name); err == nil && info.Size > freeAtOnce {
		if file, err := f.fs.OpenReadWrite(name); err == nil {
			return append(large, file)
		}
	}
	return large
}

// discardAfter discards the files if their removal succeeded, and otherwise closes them. It returns
// err, the result of the removal.
func (f *Files) discardAfter(err error, files []vfs.File) error {
	for _, file := range files {
		if err == nil {
			f.discard(file)
		} else {
			_ = file.Close()
		}
	}
	return err
}

// discard takes over the last descriptor of a removed file, and closes it after freeing the file's
// blocks in steps, if possible.
func (f *Files) discard(file vfs.File) {
	size, err := file.Size()
	f.mu.Lock()
	wait := err == nil && !f.mu.closed && len(f.mu.freeing) < freeMax
	if wait {
		f.mu.freeing = append(f.mu.freeing, file)
		f.mu.freeingBytes += size
		if len(f.mu.freeing) == 1 {
			go f.free()
		}
	}
	f.mu.Unlock()
	if !wait {
		_ = file.Close()
	}
}

// free frees and closes discarded files, one after the other. It ends when there are no more.
func (f *Files) free() {
	for {
		f.mu.Lock()
		file := f.mu.freeing[0]
		f.mu.Unlock()
		left := f.shrink(file)
		_ = file.Close()
		f.mu.Lock()
		f.mu.freeingBytes -= left
		f.mu.freeing[0] = nil
		f.mu.freeing = f.mu.freeing[1:]
		last := len(f.mu.freeing) == 0
		f.mu.Unlock()
		if last {
			return
		}
	}
}

// shrink truncates an unlinked file step by step and returns its remaining size. After an error,
// closing the file frees more blocks at once.
func (f *Files) shrink(file vfs.File) int64 {
	size, err := file.Size()
	if err != nil || f.ended() || vfs.HasName(file) || !f.syncRemoval(file.Name()) { // do not truncate a file with another name, which may be a user's backup
		return size
	}
	for size > freeStep && !f.ended() {
		step := (size-1)%freeStep + 1
		cached := file.Cached(size-step, step)
		began := time.Now()
		if file.Truncate(size-step) != nil {
			return size
		}
		size -= step
		select {
		case <-time.After(f.freed(step, cached, time.Since(began))):
		case <-f.done:
		}
	}
	return size
}

// freed accounts for a step, and returns the pause after it.
func (f *Files) freed(step int64, cached bool, took time.Duration) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.freeingBytes -= step
	if f.mu.hurry || len(f.mu.freeing) > freeMax/2 {
		return freePause
	}
	steps := time.Duration(f.mu.freeingBytes/freeStep + 1)
	pause := max(freePause, min(freeIdle*took, freeWithin/steps, freePauseMax))
	if cached && len(f.mu.freeing) <= freeMax/4 {
		excess := time.Duration(max(0, f.mu.freeingBytes-freeCachedMax)/freeStep + 1)
		return max(pause, min(freeCachedPause, freeWithin/excess))
	}
	return pause
}

// Hurry sets whether the space of deleted files is needed so urgently that freeing it may delay
// syncs.
func (f *Files) Hurry(hurry bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.hurry = hurry
}

// Freeing returns the size of deleted files whose blocks are still to be freed, in bytes.
func (f *Files) Freeing() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.freeingBytes
}

func (f *Files) ended() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.closed
}

// syncRemoval makes the removal of a name durable: after a power loss the name must not lead to a
// truncated file.
func (f *Files) syncRemoval(name string) bool {
	dir := path.Dir(name)
	err := f.fs.SyncDir(dir)
	if notExist(err) { // the directory was removed with all its files
		err = f.fs.SyncDir(path.Dir(dir))
	}
	if err != nil && !notExist(err) && !vfs.Temporary(err) && f.failed != nil {
		f.failed(err)
	}
	return err == nil
}
