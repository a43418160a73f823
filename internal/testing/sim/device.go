package sim

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/vfs"
)

const (
	blockBytes  = 64 << 10
	cacheBlocks = 64 // the size of the page cache
)

// device gives a disk a capacity. It has one queue, in which syncs wait for the bytes that they
// write, and reads for the blocks that are not in the page cache.
type device struct {
	bytesPerSecond atomic.Int64 // 0 for no limit

	mu struct {
		sync.Mutex
		idleAt time.Time // when the queue will be empty
		cached map[block]*list.Element
		used   list.List // of the cached blocks, the most recent first
	}
}

type block struct {
	file   string
	number int64
}

// enqueue adds work to the queue, and returns the time until it is done.
func (d *device) enqueue(bytes int64) time.Duration {
	rate := d.bytesPerSecond.Load()
	if rate == 0 {
		return 0
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	wait := max(0, time.Until(d.mu.idleAt)) + time.Duration(bytes)*time.Second/time.Duration(rate)
	d.mu.idleAt = time.Now().Add(wait)
	return wait
}

// cache puts a range into the page cache, and returns the number of bytes that were not there.
func (d *device) cache(file string, offset int64, length int) (missed int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.cached == nil {
		d.mu.cached = map[block]*list.Element{}
	}
	for at := offset / blockBytes; at*blockBytes < offset+int64(length); at++ {
		b := block{file, at}
		if e := d.mu.cached[b]; e != nil {
			d.mu.used.MoveToFront(e)
			continue
		}
		missed += blockBytes
		d.mu.cached[b] = d.mu.used.PushFront(b)
		if d.mu.used.Len() > cacheBlocks {
			delete(d.mu.cached, d.mu.used.Remove(d.mu.used.Back()).(block))
		}
	}
	return min(missed, int64(length))
}

// deviceFS is a file system on a device.
type deviceFS struct {
	vfs.FS
	device *device
}

func (f deviceFS) wrap(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &deviceFile{File: file, device: f.device}, nil
}

func (f deviceFS) Open(name string) (vfs.File, error) { return f.wrap(f.FS.Open(name)) }
func (f deviceFS) OpenReadWrite(name string) (vfs.File, error) {
	return f.wrap(f.FS.OpenReadWrite(name))
}
func (f deviceFS) Create(name string) (vfs.File, error) { return f.wrap(f.FS.Create(name)) }

type deviceFile struct {
	vfs.File
	device *device
	dirty  atomic.Int64 // bytes that are not in the queue yet
}

func (f *deviceFile) ReadAt(b []byte, offset int64) (int, error) {
	if missed := f.device.cache(f.Name(), offset, len(b)); missed > 0 {
		time.Sleep(f.device.enqueue(missed))
	}
	return f.File.ReadAt(b, offset)
}

func (f *deviceFile) WriteAt(b []byte, offset int64) (int, error) {
	f.device.cache(f.Name(), offset, len(b))
	if f.device.bytesPerSecond.Load() > 0 {
		f.dirty.Add(int64(len(b)))
	}
	return f.File.WriteAt(b, offset)
}

func (f *deviceFile) WriteDirect(pieces [][]byte, offset int64) error {
	time.Sleep(f.device.enqueue(int64(vfs.SizeOf(pieces))))
	return f.File.WriteDirect(pieces, offset)
}

func (f *deviceFile) WriteBack(offset, length int64) error {
	f.device.enqueue(f.dirty.Swap(0))
	return f.File.WriteBack(offset, length)
}

func (f *deviceFile) Sync() error {
	time.Sleep(f.device.enqueue(f.dirty.Swap(0)))
	return f.File.Sync()
}

func (f *deviceFile) Datasync() error {
	time.Sleep(f.device.enqueue(f.dirty.Swap(0)))
	return f.File.Datasync()
}
