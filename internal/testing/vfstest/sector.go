package vfstest

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"chronik/internal/base/vfs"
)

// Sector is a page of a file.
type Sector struct {
	Name string
	Page int64
}

// Overlaps reports whether the sector has any of the bytes in [from, to) of a file.
func (s Sector) Overlaps(name string, from, to int64) bool {
	return name == s.Name && from < to && from < (s.Page+1)*pageSize && to > s.Page*pageSize
}

// SectorFault is a way in which a sector fails.
type SectorFault string

const (
	// Unreadable fails reads until the whole page is written. As on ext4, writing a part of the
	// page fails too, and so does a truncation within it, which still shortens the file.
	Unreadable SectorFault = "unreadable"
	// Unwritable keeps the page's content, and fails the sync after each write to it.
	Unwritable SectorFault = "unwritable"
)

// BadSector wraps a file system in which one sector fails. The fault ends when the sector leaves
// its file. Without a fault, it only records the sectors that are used.
type BadSector struct {
	vfs.FS
	// XFS makes every change of a file's size fail if the file ends, or would end, in an unreadable
	// page. The size then stays as it is.
	XFS bool

	sector Sector
	mu     struct {
		sync.Mutex
		fault SectorFault
		used  map[Sector]bool
		old   []byte // the content of an unwritable page that was written since the last sync
	}
}

// NewBadSector wraps under. fault may be empty.
func NewBadSector(under vfs.FS, sector Sector, fault SectorFault) *BadSector {
	b := &BadSector{FS: under, sector: sector}
	b.mu.fault, b.mu.used = fault, map[Sector]bool{}
	return b
}

// Used returns the sectors that were read or written, in no order.
func (b *BadSector) Used() (all []Sector) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for s := range b.mu.used {
		all = append(all, s)
	}
	return all
}

// Pass ends the fault.
func (b *BadSector) Pass() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.fault = ""
}

// meets records the use of a range, and returns its fault.
func (b *BadSector) meets(name string, from, to int64) SectorFault {
	b.mu.Lock()
	defer b.mu.Unlock()
	for page := from / pageSize; from < to && page*pageSize < to; page++ {
		b.mu.used[Sector{name, page}] = true
	}
	if !b.sector.Overlaps(name, from, to) {
		return ""
	}
	return b.mu.fault
}

func (b *BadSector) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &sectorFile{f, b}, nil
}

func (b *BadSector) Open(name string) (vfs.File, error)   { return b.wrap(b.FS.Open(name)) }
func (b *BadSector) Create(name string) (vfs.File, error) { return b.wrap(b.FS.Create(name)) }

func (b *BadSector) OpenReadWrite(name string) (vfs.File, error) {
	return b.wrap(b.FS.OpenReadWrite(name))
}

func (b *BadSector) Remove(name string) error {
	if name == b.sector.Name {
		b.Pass()
	}
	return b.FS.Remove(name)
}

func (b *BadSector) Rename(oldName, newName string) error {
	if newName == b.sector.Name {
		b.Pass()
	}
	return b.FS.Rename(oldName, newName)
}

type sectorFile struct {
	vfs.File
	b *BadSector
}

func (f *sectorFile) failure(op string) error {
	return &fs.PathError{Op: op, Path: f.Name(), Err: syscall.EIO}
}

func (f *sectorFile) OSFile() *os.File { return nil }

func (f *sectorFile) start() int64 { return f.b.sector.Page * pageSize }

// exists reports whether the file reaches the sector.
func (f *sectorFile) exists() bool {
	size, err := f.Size()
	return err == nil && size > f.start()
}

// unreadableAt reports whether a file of this size would end within an unreadable page.
func (f *sectorFile) unreadableAt(size int64) bool {
	return size%pageSize != 0 && f.b.meets(f.Name(), size-1, size) == Unreadable
}

func (f *sectorFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset)
	if f.b.meets(f.Name(), offset, offset+int64(n)) == Unreadable {
		return int(max(f.start()-offset, 0)), f.failure("read")
	}
	return n, err
}

// WriteDirect leaves the bad sector to WriteAt.
func (f *sectorFile) WriteDirect(pieces [][]byte, offset int64) error {
	if f.b.meets(f.Name(), offset, offset+int64(vfs.SizeOf(pieces))) != "" {
		return f.failure("write")
	}
	return f.File.WriteDirect(pieces, offset)
}

func (f *sectorFile) WriteAt(b []byte, offset int64) (int, error) {
	end := offset + int64(len(b))
	if size, _ := f.Size(); f.b.XFS && offset > size && f.unreadableAt(size) {
		return 0, f.failure("write")
	}
	whole := offset <= f.start() && end >= f.start()+pageSize
	switch fault := f.b.meets(f.Name(), offset, end); {
	case fault == Unreadable && (whole || !f.exists()):
		f.b.Pass()
	case fault == Unreadable:
		n, err := f.File.WriteAt(b[:max(f.start()-offset, 0)], offset)
		return n, errors.Join(f.failure("write"), err)
	case fault == Unwritable:
		old := make([]byte, pageSize)
		if _, err := f.File.ReadAt(old, f.start()); err != nil && err != io.EOF {
			return 0, err
		}
		f.b.mu.Lock()
		if f.b.mu.old == nil {
			f.b.mu.old = old
		}
		f.b.mu.Unlock()
	}
	return f.File.WriteAt(b, offset)
}

func (f *sectorFile) Truncate(size int64) error {
	if f.Name() != f.b.sector.Name {
		return f.File.Truncate(size)
	}
	have, err := f.Size()
	if err != nil {
		return err
	}
	blocked := size != have && f.unreadableAt(min(size, have))
	switch {
	case blocked && (size > have || f.b.XFS):
		return f.failure("truncate")
	case blocked:
		return errors.Join(f.failure("truncate"), f.File.Truncate(size))
	case size <= f.start() && have > f.start():
		f.b.Pass()
	}
	return f.File.Truncate(size)
}

func (f *sectorFile) Datasync() error { return f.Sync() }

func (f *sectorFile) Sync() error {
	var old []byte
	f.b.mu.Lock()
	if f.Name() == f.b.sector.Name {
		old, f.b.mu.old = f.b.mu.old, nil
	}
	f.b.mu.Unlock()
	size, err := f.Size()
	if old == nil || err != nil || size <= f.start() {
		return f.File.Sync()
	}
	_, err = f.File.WriteAt(old[:min(pageSize, size-f.start())], f.start())
	return errors.Join(f.failure("fsync"), err, f.File.Sync())
}
