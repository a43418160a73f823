package vfstest

import (
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/vfs"
)

// Limited is a disk with little bandwidth. It has one queue, in which syncs wait for their bytes
// and for syncBytes more.
type Limited struct {
	vfs.FS
	BytesPerSecond atomic.Int64
	Written        atomic.Int64 // bytes so far

	mu struct {
		sync.Mutex
		idleAt time.Time
	}
}

const syncBytes = 16 << 10

// NewLimited wraps a file system.
func NewLimited(under vfs.FS, bytesPerSecond int64) *Limited {
	d := &Limited{FS: under}
	d.BytesPerSecond.Store(bytesPerSecond)
	return d
}

// enqueue returns the time until the bytes are written.
func (d *Limited) enqueue(bytes, overhead int64) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	wait := max(0, time.Until(d.mu.idleAt)) + time.Duration((bytes+overhead)*int64(time.Second)/d.BytesPerSecond.Load())
	d.mu.idleAt = time.Now().Add(wait)
	return wait
}

func (d *Limited) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &limitedFile{File: f, disk: d}, nil
}

func (d *Limited) Create(name string) (vfs.File, error) { return d.wrap(d.FS.Create(name)) }
func (d *Limited) OpenReadWrite(name string) (vfs.File, error) {
	return d.wrap(d.FS.OpenReadWrite(name))
}

type limitedFile struct {
	vfs.File
	disk  *Limited
	dirty atomic.Int64 // bytes that are not in the queue yet
	ends  sync.Map     // when the write-back from an offset ends
}

func (f *limitedFile) WriteAt(b []byte, at int64) (int, error) {
	f.dirty.Add(int64(len(b)))
	f.disk.Written.Add(int64(len(b)))
	return f.File.WriteAt(b, at)
}

func (f *limitedFile) WriteDirect(pieces [][]byte, at int64) error {
	n := int64(vfs.SizeOf(pieces))
	f.disk.Written.Add(n)
	time.Sleep(f.disk.enqueue(n, 0))
	return f.File.WriteDirect(pieces, at)
}

func (f *limitedFile) WriteBack(at, length int64) error {
	wait := f.disk.enqueue(f.dirty.Swap(0), 0)
	f.ends.Store(at, time.Now().Add(wait))
	return f.File.WriteBack(at, length)
}

// AwaitWriteBack knows only the ranges that were passed to WriteBack.
func (f *limitedFile) AwaitWriteBack(at, length int64) error {
	if end, started := f.ends.LoadAndDelete(at); started {
		time.Sleep(time.Until(end.(time.Time)))
	}
	return f.File.AwaitWriteBack(at, length)
}

// afterQueue waits after the call, so that the sync does not cover what is written meanwhile.
func (f *limitedFile) afterQueue(do func() error) error {
	wait := f.disk.enqueue(f.dirty.Swap(0), syncBytes)
	time.Sleep(wait / 2)
	err := do()
	time.Sleep(wait / 2)
	return err
}

func (f *limitedFile) Sync() error     { return f.afterQueue(f.File.Sync) }
func (f *limitedFile) Datasync() error { return f.afterQueue(f.File.Datasync) }
