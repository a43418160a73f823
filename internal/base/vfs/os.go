package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"chronik/internal/base/clock"
	"chronik/internal/base/lists"
)

// ErrLocked is returned by Lock if another process, or another caller in this one, has the lock.
var ErrLocked = errors.New("locked by another process")

const (
	fileMode      = 0o640
	directoryMode = 0o750
)

// OS is the operating system's file system.
type OS struct{}

var _ FS = OS{}

func (OS) Open(name string) (File, error) { return openOS(name, os.O_RDONLY) }

func (OS) OpenReadWrite(name string) (File, error) { return openOS(name, os.O_RDWR) }

func (OS) Create(name string) (File, error) { return openOS(name, os.O_RDWR|os.O_CREATE|os.O_EXCL) }

func (OS) Remove(name string) error { return os.Remove(name) }

func (OS) RemoveAll(name string) error { return os.RemoveAll(name) }

func (OS) Rename(oldName, newName string) error { return os.Rename(oldName, newName) }

func (OS) RenameNew(oldName, newName string) error { return renameNew(oldName, newName) }

// linkNew implements renameNew with a hard link, for file systems that lack such a rename.
func linkNew(oldName, newName string) error {
	err := os.Link(oldName, newName)
	if errors.Is(err, fs.ErrExist) && sameFile(oldName, newName) {
		err = nil // the link succeeded: NFS repeated the request after a lost response
	}
	if err != nil {
		return err
	}
	return os.Remove(oldName)
}

func sameFile(a, b string) bool {
	x, errX := os.Lstat(a)
	y, errY := os.Lstat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}

func (OS) Mkdir(name string) error { return os.Mkdir(name, directoryMode) }

func (OS) MkdirAll(name string) error { return os.MkdirAll(name, directoryMode) }

func (OS) ReadDir(name string) ([]string, error) {
	entries, err := os.ReadDir(name)
	if err != nil {
		return nil, err
	}
	return lists.Map(entries, os.DirEntry.Name), nil
}

func (OS) Stat(name string) (Info, error) {
	info, err := os.Stat(name)
	if err != nil {
		return Info{}, err
	}
	device := uint64(info.Sys().(*syscall.Stat_t).Dev)
	return Info{Name: info.Name(), Size: info.Size(), Dir: info.IsDir(), Modified: info.ModTime(), Device: device}, nil
}

func (OS) SyncDir(name string) error {
	d, err := openOS(name, os.O_RDONLY)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func (OS) Lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, fileMode)
	if err != nil {
		return nil, err
	}
	if err := control(f, "flock", func(fd int) error { return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB) }); err != nil {
		_ = f.Close() // the error of flock is the one to return
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, fmt.Errorf("lock %s: %w", name, ErrLocked)
		}
		return nil, err
	}
	return f, nil
}

// LockReplaced reports whether the name that was given to Lock now leads to another file. It
// returns false if that is unknown.
func LockReplaced(lock io.Closer) bool {
	file, ok := lock.(*os.File)
	if !ok {
		return false
	}
	held, heldErr := file.Stat()
	found, foundErr := os.Stat(file.Name())
	return heldErr == nil && foundErr == nil && !os.SameFile(held, found)
}

// unsized is the space that a file system without a size, such as ramfs, is taken to have.
const unsized = 1 << 40

func (OS) Free(name string) (int64, error) {
	st, err := statfs(name)
	if err == nil && st.Blocks == 0 {
		return unsized, nil
	}
	return int64(st.Bavail) * blockSize(&st), err
}

func (OS) Capacity(name string) (int64, error) {
	st, err := statfs(name)
	if err == nil && st.Blocks == 0 {
		return unsized, nil
	}
	return int64(st.Blocks-st.Bfree+st.Bavail) * blockSize(&st), err
}

// RootBytes returns the free space that only root may use on the file system of a file, or 0 if
// that is unknown.
func RootBytes(f File) int64 {
	if f.OSFile() == nil {
		return 0
	}
	st, _ := statfs(f.OSFile().Name()) // after an error, all counts are 0
	return max(int64(st.Bfree-st.Bavail), 0) * blockSize(&st)
}

func (OS) Boot() string { return boot() }

func (OS) Now() time.Time { return time.Now() }

func statfs(name string) (unix.Statfs_t, error) {
	for {
		var st unix.Statfs_t
		err := unix.Statfs(name, &st)
		if err == nil {
			return st, nil
		}
		if !errors.Is(err, syscall.EINTR) {
			return unix.Statfs_t{}, &fs.PathError{Op: "statfs", Path: name, Err: err}
		}
	}
}

// osFile implements File on os.File. ReadAt and WriteAt are pread and pwrite, complete or with an
// error.
type osFile struct{ *os.File }

func openOS(name string, flag int) (File, error) {
	f, err := os.OpenFile(name, flag, fileMode)
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

// FolioMax is the size of the largest unit in which the kernel caches a file, in bytes.
var FolioMax = folioMax(int64(os.Getpagesize()))

// folioMax returns what one page of a page table maps, up to the page cache's limit of 2,048 pages:
// 2 MiB with pages of 4 KiB, 32 MiB with 16 KiB, and 128 MiB with 64 KiB.
func folioMax(pageSize int64) int64 { return pageSize * min(pageSize/8, 2048) }

// ReadAt fails only if the disk cannot read a page of the range itself. The kernel reads ahead into
// large folios, and one bad sector fails every read of its folio, which can be megabytes away.
func (f osFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset)
	if !errors.Is(err, syscall.EIO) {
		return n, err
	}
	at := offset + int64(n)
	from := at / FolioMax * FolioMax
	// If one of these hints fails, the second read only repeats the first.
	_ = setReadAhead(f.File, false)
	defer func() { _ = setReadAhead(f.File, true) }()
	_ = dropCache(f.File, from, (offset+int64(len(b))-from)/FolioMax*FolioMax+FolioMax)
	more, err := f.File.ReadAt(b[n:], at)
	return n + more, err
}

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f osFile) Allocate(offset, length int64) error { return allocate(f.File, offset, length) }

func (f osFile) Datasync() error { return datasyncFile(f.File) }

func (f osFile) WriteBack(offset, length int64) error { return writeBack(f.File, offset, length) }

func (f osFile) AwaitWriteBack(offset, length int64) error {
	return awaitWriteBack(f.File, offset, length)
}

func (f osFile) DropCache(offset, length int64) error { return dropCache(f.File, offset, length) }

func (f osFile) Cached(offset, length int64) bool { return cached(f.File, offset, length) }

func (f osFile) Modified() (time.Time, error) {
	var st unix.Stat_t
	err := control(f.File, "fstat", func(fd int) error { return unix.Fstat(fd, &st) })
	return time.Unix(st.Mtim.Unix()), err
}

// ReadOnce reads from a file without adding pages to the page cache; cached pages stay. It returns
// how many bytes it has read, 0 if the file does not support such reads. Read the rest with ReadAt,
// which also reports errors.
func ReadOnce(f File, b []byte, offset int64) int {
	if f, ok := f.(osFile); ok {
		return readOnce(f.File, b, offset)
	}
	return 0
}

func (f osFile) OSFile() *os.File { return f.File }

// control runs a system call on the descriptor of f, which cannot be closed meanwhile, and repeats
// it after EINTR. The error names the file.
func control(f *os.File, op string, call func(fd int) error) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return &fs.PathError{Op: op, Path: f.Name(), Err: err}
	}
	var callErr error
	err = conn.Control(func(fd uintptr) {
		for {
			if callErr = call(int(fd)); !errors.Is(callErr, syscall.EINTR) {
				return
			}
		}
	})
	switch {
	case err != nil: // Control fails only if the file is closed
		return &fs.PathError{Op: op, Path: f.Name(), Err: fs.ErrClosed}
	case callErr != nil:
		return &fs.PathError{Op: op, Path: f.Name(), Err: callErr}
	}
	return nil
}

// HasName reports whether an open file that has been removed still has another name (a hard link).
func HasName(f File) bool {
	in := f.OSFile()
	if in == nil {
		return false // an in-memory file has no other names
	}
	var st unix.Stat_t
	err := control(in, "fstat", func(fd int) error { return unix.Fstat(fd, &st) })
	return err != nil || st.Nlink > 0
}

// RaiseOpenFiles raises the process's limit of open files (ulimit -n) to need, or as far as
// permitted, and returns it.
func RaiseOpenFiles(need int) (int, error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("read the limit of open files: %w", err)
	}
	for _, want := range []syscall.Rlimit{
		{Cur: uint64(need), Max: max(uint64(need), limit.Max)}, // requires a privilege if the hard limit is lower
		{Cur: min(uint64(need), limit.Max), Max: limit.Max},
	} {
		if limit.Cur >= want.Cur {
			break
		}
		if syscall.Setrlimit(syscall.RLIMIT_NOFILE, &want) == nil {
			limit = want
		}
	}
	return int(min(limit.Cur, kernelOpenFiles(), math.MaxInt32)), nil
}

const (
	// openPatience bounds how long a call waits while too many files are open.
	openPatience = 2 * time.Second
	openRetry    = 20 * time.Millisecond
	// openWarning is the minimum interval between two warnings about too many open files.
	openWarning = 10 * time.Second
)

// Patient wraps a file system so that calls that fail because too many files are open, in this
// process or on the machine, are retried for up to openPatience.
func Patient(under FS, c clock.Clock, logger *slog.Logger) FS {
	return &patient{FS: under, clock: c, log: logger}
}

type patient struct {
	FS
	clock  clock.Clock
	log    *slog.Logger
	warned atomic.Int64 // time of the last warning, nanoseconds since 1970
}

func waitToOpen[T any](p *patient, do func() (T, error)) (T, error) {
	result, err := do()
	if !TooManyOpen(err) {
		return result, err
	}
	begun := p.clock.Now()
	if last := p.warned.Load(); begun.UnixNano()-last > int64(openWarning) && p.warned.CompareAndSwap(last, begun.UnixNano()) {
		p.log.Error("too many open files; retrying. Raise the limit of the process (ulimit -n, "+
			"LimitNOFILE= in the systemd unit) or of the machine (fs.file-max)",
			"error", err)
	}
	for TooManyOpen(err) && p.clock.Now().Sub(begun) < openPatience {
		<-p.clock.NewTimer(openRetry).C()
		result, err = do()
	}
	return result, err
}

func (p *patient) Open(name string) (File, error) {
	return waitToOpen(p, func() (File, error) { return p.FS.Open(name) })
}

func (p *patient) OpenReadWrite(name string) (File, error) {
	return waitToOpen(p, func() (File, error) { return p.FS.OpenReadWrite(name) })
}

func (p *patient) Create(name string) (File, error) {
	return waitToOpen(p, func() (File, error) { return p.FS.Create(name) })
}

func (p *patient) ReadDir(name string) ([]string, error) {
	return waitToOpen(p, func() ([]string, error) { return p.FS.ReadDir(name) })
}

func (p *patient) Lock(name string) (io.Closer, error) {
	return waitToOpen(p, func() (io.Closer, error) { return p.FS.Lock(name) })
}

func (p *patient) SyncDir(name string) error {
	return p.wait(func() error { return p.FS.SyncDir(name) })
}

func (p *patient) RemoveAll(name string) error {
	return p.wait(func() error { return p.FS.RemoveAll(name) })
}

func (p *patient) wait(do func() error) error {
	_, err := waitToOpen(p, func() (struct{}, error) { return struct{}{}, do() })
	return err
}
