package vfs

import (
	"sync/atomic"
	"time"
)

// syncTimePerByte is the time that a sync may take for each byte that it has to write, before it
// counts as stalled. It corresponds to 33 MB/s: a healthy disk needs seconds for a large file.
const syncTimePerByte = 30 * time.Nanosecond

// Wrap returns a file system whose calls w times. RemoveAll is not timed, because its duration
// grows with the directory.
func (w *Watch) Wrap(under FS) FS { return &watchedFS{FS: under, w: w} }

type watchedFS struct {
	FS
	w *Watch
}

func (f *watchedFS) open(open func(string) (File, error), name string) (File, error) {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	file, err := open(name)
	if err != nil {
		return nil, err
	}
	return &watchedFile{File: file, w: f.w}, nil
}

func (f *watchedFS) Open(name string) (File, error) { return f.open(f.FS.Open, name) }

func (f *watchedFS) OpenReadWrite(name string) (File, error) { return f.open(f.FS.OpenReadWrite, name) }

func (f *watchedFS) Create(name string) (File, error) { return f.open(f.FS.Create, name) }

func (f *watchedFS) Remove(name string) error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.Remove(name)
}

func (f *watchedFS) Rename(oldName, newName string) error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.Rename(oldName, newName)
}

func (f *watchedFS) RenameNew(oldName, newName string) error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.RenameNew(oldName, newName)
}

func (f *watchedFS) Mkdir(name string) error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.Mkdir(name)
}

func (f *watchedFS) MkdirAll(name string) error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.MkdirAll(name)
}

func (f *watchedFS) ReadDir(name string) ([]string, error) {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.ReadDir(name)
}

func (f *watchedFS) Stat(name string) (Info, error) {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.Stat(name)
}

func (f *watchedFS) SyncDir(name string) error {
	defer f.w.end(f.w.begin(syncCall, 0, 0))
	return f.FS.SyncDir(name)
}

func (f *watchedFS) Free(name string) (int64, error) {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.Free(name)
}

func (f *watchedFS) Capacity(name string) (int64, error) {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.FS.Capacity(name)
}

type watchedFile struct {
	File
	w        *Watch
	unsynced atomic.Int64 // bytes written since the last sync began
}

// syncTime returns the time that a sync which begins now may take.
func (f *watchedFile) syncTime() time.Duration {
	return time.Duration(f.unsynced.Swap(0)) * syncTimePerByte
}

func (f *watchedFile) ReadAt(b []byte, offset int64) (int, error) {
	defer f.w.end(f.w.begin(readCall, len(b), 0))
	return f.File.ReadAt(b, offset)
}

func (f *watchedFile) WriteAt(b []byte, offset int64) (int, error) {
	f.unsynced.Add(int64(len(b)))
	defer f.w.end(f.w.begin(writeCall, len(b), 0))
	return f.File.WriteAt(b, offset)
}

func (f *watchedFile) writePieces(pieces [][]byte, offset int64) error {
	n := SizeOf(pieces)
	f.unsynced.Add(int64(n))
	defer f.w.end(f.w.begin(writeCall, n, 0))
	return WritePieces(f.File, pieces, offset)
}

func (f *watchedFile) WriteDirect(pieces [][]byte, offset int64) error {
	n := SizeOf(pieces)
	defer f.w.end(f.w.begin(writeCall, n, time.Duration(n)*syncTimePerByte))
	return f.File.WriteDirect(pieces, offset)
}

func (f *watchedFile) Sync() error {
	defer f.w.end(f.w.begin(syncCall, 0, f.syncTime()))
	return f.File.Sync()
}

func (f *watchedFile) Datasync() error {
	defer f.w.end(f.w.begin(syncCall, 0, f.syncTime()))
	return f.File.Datasync()
}

func (f *watchedFile) WriteBack(offset, length int64) error {
	defer f.w.end(f.w.begin(writeCall, 0, time.Duration(length)*syncTimePerByte))
	return f.File.WriteBack(offset, length)
}

func (f *watchedFile) Allocate(offset, length int64) error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.File.Allocate(offset, length)
}

func (f *watchedFile) DropCache(offset, length int64) error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.File.DropCache(offset, length)
}

func (f *watchedFile) Truncate(size int64) error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.File.Truncate(size)
}

func (f *watchedFile) Size() (int64, error) {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.File.Size()
}

func (f *watchedFile) Modified() (time.Time, error) {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.File.Modified()
}

func (f *watchedFile) Close() error {
	defer f.w.end(f.w.begin(otherCall, 0, 0))
	return f.File.Close()
}
