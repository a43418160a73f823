package vfstest

import (
	"io"
	"io/fs"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"syscall"
	"time"

	"chronik/internal/base/vfs"
)

// memFile is an open file of a Mem.
type memFile struct {
	m        *Mem
	n        *node
	name     string
	writable bool
	// Guarded by disk.mu.
	closed bool
	// reported is the number of failed writebacks of the file that this descriptor has reported, or
	// that happened before it was opened. A later failure is returned by the descriptor's next
	// sync, once, as on Linux (errseq_t). Linux may also report an earlier failure that no
	// descriptor has reported yet.
	reported int
}

func (m *Mem) newFileLocked(n *node, name string, writable bool) *memFile {
	n.opens++
	return &memFile{m: m, n: n, name: name, writable: writable, reported: n.failures}
}

func (f *memFile) Name() string { return f.name }

func (f *memFile) OSFile() *os.File { return nil }

// enter starts a call that changes nothing. Unless it returns an error, the caller must unlock
// disk.mu.
func (f *memFile) enter(op string) error {
	if err := f.m.enter(op, f.name); err != nil {
		return err
	}
	if f.closed {
		f.m.disk.mu.Unlock()
		return &fs.PathError{Op: op, Path: f.name, Err: fs.ErrClosed}
	}
	return nil
}

func (f *memFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := f.enter("read"); err != nil {
		return 0, err
	}
	defer f.m.disk.mu.Unlock()
	if offset < 0 {
		return 0, &fs.PathError{Op: "read", Path: f.name, Err: syscall.EINVAL}
	}
	return f.n.readAt(b, offset)
}

func (f *memFile) WriteAt(b []byte, offset int64) (int, error) {
	n := 0
	err := f.mutate("write", func(share float64) error {
		if !f.writable {
			return syscall.EBADF
		}
		if offset < 0 {
			return syscall.EINVAL
		}
		// Linux copies a page at a time, so no kill tears the overwriting of a small file.
		if offset == 0 && int64(len(b)) == f.n.size && len(b) <= sectorSize {
			share = math.Round(share)
		}
		f.n.modified = time.Now()
		var err error
		n, err = f.n.writeAt(f.m.disk, b[:int(float64(len(b))*share)], offset)
		return err
	})
	return n, err
}

// WriteDirect checks the alignment, and is otherwise like WriteAt: before a sync, the disk's own
// cache can lose any of the blocks, and the file system their places.
func (f *memFile) WriteDirect(pieces [][]byte, offset int64) error {
	for _, p := range pieces {
		if address := int64(reflect.ValueOf(p).Pointer()); (address|offset|int64(len(p)))%vfs.BlockSize != 0 {
			return &fs.PathError{Op: "write", Path: f.name, Err: syscall.EINVAL}
		}
	}
	n, err := f.WriteAt(slices.Concat(pieces...), offset)
	f.m.disk.direct.Add(int64(n))
	return err
}

// WrittenDirectly returns the number of bytes that File.WriteDirect has written to the disk.
func (m *Mem) WrittenDirectly() int64 { return m.disk.direct.Load() }

func (f *memFile) Truncate(size int64) error {
	return f.mutate("truncate", whole(func() error {
		if !f.writable || size < 0 {
			return syscall.EINVAL
		}
		f.n.modified = time.Now()
		f.n.truncate(f.m.disk, size)
		return nil
	}))
}

func (f *memFile) Allocate(offset, length int64) error {
	return f.mutate("fallocate", whole(func() error {
		if !f.writable {
			return syscall.EBADF
		}
		f.n.modified = time.Now()
		return f.n.allocate(f.m.disk, offset+length)
	}))
}

func (f *memFile) Sync() error {
	return f.mutate("fsync", whole(func() error {
		f.n.sync()
		if f.reported != f.n.failures {
			f.reported = f.n.failures
			return syscall.EIO
		}
		return nil
	}))
}

func (f *memFile) Datasync() error { return f.Sync() }

// WriteBack changes nothing: a power loss keeps any subset of the dirty pages anyway.
func (f *memFile) WriteBack(int64, int64) error {
	if err := f.enter("sync_file_range"); err != nil {
		return err
	}
	f.m.disk.mu.Unlock()
	return nil
}

func (f *memFile) AwaitWriteBack(int64, int64) error { return nil }

func (f *memFile) mutate(op string, do func(share float64) error) error {
	return f.m.mutate(op, f.name, func(share float64) error {
		if f.closed {
			return fs.ErrClosed
		}
		return do(share)
	})
}

// failSync changes the page cache as a failed sync does. The injected error counts as reporting the
// failure, so the next sync does not report it again.
func (f *memFile) failSync() {
	if f.enter("fsync") == nil {
		f.n.failWriteback()
		f.reported = f.n.failures
		f.m.disk.mu.Unlock()
	}
}

func (n *node) failWriteback() {
	n.loseDirty()
	n.failures++
}

func (f *memFile) DropCache(offset, length int64) error {
	if err := f.enter("fadvise"); err != nil {
		return err
	}
	defer f.m.disk.mu.Unlock()
	f.n.drop(f.m.disk, offset, length)
	return nil
}

// Cached returns false: a clean page may be evicted at any time.
func (f *memFile) Cached(int64, int64) bool { return false }

func (f *memFile) Modified() (time.Time, error) {
	if err := f.enter("stat"); err != nil {
		return time.Time{}, err
	}
	defer f.m.disk.mu.Unlock()
	return f.n.modified, nil
}

func (f *memFile) Size() (int64, error) {
	if err := f.enter("stat"); err != nil {
		return 0, err
	}
	defer f.m.disk.mu.Unlock()
	return f.n.size, nil
}

func (f *memFile) Close() error {
	if err := f.enter("close"); err != nil {
		return err
	}
	defer f.m.disk.mu.Unlock()
	f.closed = true
	f.n.opens--
	if f.n.unlinked && f.n.opens == 0 {
		f.m.disk.used -= f.n.allocated()
	}
	return nil
}

const (
	pageSize   = 4096
	sectorSize = 512
	// pageHistory is how many earlier versions of a dirty page are kept; a power loss may leave any
	// of them.
	pageHistory = 4
)

// content is the content of a file: the pages on the disk and the page cache over them. Pages are
// immutable, so disk, cache, history and clones share them. A missing page is a hole and reads as
// zeros.
type content struct {
	size int64
	// cache has the pages that differ from the disk: dirty pages, and pages that a failed sync
	// marked clean without writing them. A nil page is a hole.
	cache map[int64][]byte
	// dirty has the earlier versions of each dirty page since the last sync, oldest first: the
	// kernel may have written any of them.
	dirty map[int64][][]byte
	// sizes has the earlier sizes since the last sync.
	sizes []int64
	// spare is the number of pages after the end that have space on the disk.
	spare int64

	diskSize  int64
	diskPages map[int64][]byte
}

// newPage returns a page that begins with a copy of b.
func newPage(b []byte) []byte {
	p := make([]byte, pageSize)
	copy(p, b)
	return p
}

func (c *content) page(i int64) []byte {
	if p, ok := c.cache[i]; ok {
		return p
	}
	return c.diskPages[i]
}

func (c *content) allocated() int64 {
	n := c.spare
	for i := range c.diskPages {
		if _, ok := c.cache[i]; !ok {
			n++
		}
	}
	for _, p := range c.cache {
		if p != nil {
			n++
		}
	}
	return n
}

// setPage puts a page into the cache and marks it dirty.
func (c *content) setPage(i int64, p []byte) {
	if c.cache == nil {
		c.cache, c.dirty = map[int64][]byte{}, map[int64][][]byte{}
	}
	history, ok := c.dirty[i]
	if ok {
		history = append(history, c.cache[i])
		if len(history) > pageHistory {
			history = history[1:]
		}
	}
	c.cache[i] = p
	c.dirty[i] = history
}

func (c *content) setSize(size int64) {
	if size != c.size {
		c.sizes = append(c.sizes, c.size)
		c.size = size
	}
}

func (c *content) readAt(b []byte, offset int64) (int, error) {
	n := 0
	for n < len(b) && offset+int64(n) < c.size {
		at := offset + int64(n)
		within := at % pageSize
		part := b[n:min(len(b), n+int(pageSize-within))]
		part = part[:min(int64(len(part)), c.size-at)]
		if p := c.page(at / pageSize); p != nil {
			copy(part, p[within:])
		} else {
			clear(part)
		}
		n += len(part)
	}
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// writeAt writes as many pages as the disk has space for.
func (c *content) writeAt(d *disk, b []byte, offset int64) (int, error) {
	n := 0
	for n < len(b) {
		at := offset + int64(n)
		i, within := at/pageSize, at%pageSize
		part := b[n:min(len(b), n+int(pageSize-within))]
		old := c.page(i)
		if old == nil && c.spare > 0 && at >= c.size {
			c.spare--
		} else if old == nil {
			if d.free() < pageSize {
				return n, syscall.ENOSPC
			}
			d.used++
		}
		p := newPage(old)
		copy(p[within:], part)
		c.setPage(i, p)
		n += len(part)
		c.setSize(max(c.size, at+int64(len(part))))
	}
	return n, nil
}

// allocate reserves the pages between the end of the file and a position.
func (c *content) allocate(d *disk, end int64) error {
	pages := max((end+pageSize-1)/pageSize-(c.size+pageSize-1)/pageSize-c.spare, 0)
	if d.free() < pages*pageSize {
		return syscall.ENOSPC
	}
	c.spare += pages
	d.used += pages
	return nil
}

func (c *content) truncate(d *disk, size int64) {
	d.used -= c.spare
	c.spare = 0
	if size < c.size {
		if p := c.page(size / pageSize); p != nil && size%pageSize != 0 {
			c.setPage(size/pageSize, newPage(p[:size%pageSize]))
		}
		for i := (size + pageSize - 1) / pageSize; i*pageSize < c.size; i++ {
			if c.page(i) != nil {
				c.setPage(i, nil)
				d.used--
			}
		}
	}
	c.setSize(size)
}

// sync writes the dirty pages and the size to the disk, but not the pages that an earlier failed
// sync marked clean.
func (c *content) sync() {
	for i := range c.dirty {
		c.writePage(i, c.cache[i])
		delete(c.cache, i)
	}
	clear(c.dirty)
	c.diskSize, c.sizes = c.size, nil
}

func (c *content) writePage(i int64, p []byte) {
	if p == nil {
		delete(c.diskPages, i)
		return
	}
	if c.diskPages == nil {
		c.diskPages = map[int64][]byte{}
	}
	c.diskPages[i] = p
}

// loseDirty does what Linux does when a sync fails: it marks the pages clean without writing them.
func (c *content) loseDirty() { clear(c.dirty) }

// drop drops the clean pages that lie completely in the range, as POSIX_FADV_DONTNEED does. A range
// up to the end includes the last page.
func (c *content) drop(d *disk, offset, length int64) {
	end := offset + length
	if length == 0 || end >= c.size {
		end = math.MaxInt64
	}
	for i := range c.cache {
		if _, dirty := c.dirty[i]; !dirty && i*pageSize >= offset && (i+1)*pageSize <= end {
			d.used += c.forget(i)
		}
	}
}

// forget drops a page from the cache and returns the change in allocated pages.
func (c *content) forget(i int64) int64 {
	grown := int64(0)
	if c.cache[i] != nil {
		grown--
	}
	if c.diskPages[i] != nil {
		grown++
	}
	delete(c.cache, i)
	return grown
}

// lose simulates a power loss: each dirty page has its last synced version, its newest version, a
// version in between, or a mix of these by sectors.
func (c *content) lose(rng *rand.Rand, keep float64) {
	for _, i := range slices.Sorted(maps.Keys(c.dirty)) {
		versions := append([][]byte{c.diskPages[i]}, c.dirty[i]...)
		versions = append(versions, c.cache[i])
		c.writePage(i, survivor(rng, keep, versions))
	}
	sizes := append(append([]int64{c.diskSize}, c.sizes...), c.size)
	c.diskSize = sizes[pick(rng, keep, len(sizes))]
	spare := c.spare
	if c.size > 0 || c.diskSize > 0 { // only the allocation of a file that was never written survives
		spare = 0
	}
	*c = content{size: c.diskSize, diskSize: c.diskSize, diskPages: c.diskPages, spare: spare}
	c.cutDisk()
}

// pick chooses one of n versions: the last with probability keep, otherwise usually the first.
func pick(rng *rand.Rand, keep float64, n int) int {
	switch {
	case chance(rng, keep):
		return n - 1
	case n > 2 && keep > 0 && rng.Float64() < 0.3:
		return 1 + rng.IntN(n-2)
	}
	return 0
}

func survivor(rng *rand.Rand, keep float64, versions [][]byte) []byte {
	torn := keep > 0 && keep < 1 && rng.Float64() < 0.2
	if !torn {
		return versions[pick(rng, keep, len(versions))]
	}
	p := make([]byte, pageSize)
	for at := 0; at < pageSize; at += sectorSize {
		if v := versions[pick(rng, keep, len(versions))]; v != nil {
			copy(p[at:at+sectorSize], v[at:])
		}
	}
	return p
}

// cutDisk removes the data on the disk beyond the end of the file.
func (c *content) cutDisk() {
	for i, p := range c.diskPages {
		end := c.diskSize - i*pageSize
		switch {
		case end <= 0:
			delete(c.diskPages, i)
		case end < pageSize:
			c.diskPages[i] = newPage(p[:end])
		}
	}
}
