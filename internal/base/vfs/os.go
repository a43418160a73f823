package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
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
		err = nil // NFS has repeated the request after a lost response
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
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, nil
}

func (OS) Stat(name string) (Info, error) {
	info, err := os.Stat(name)
	if err != nil {
		return Info{}, err
	}
	return Info{Name: info.Name(), Size: info.Size(), Dir: info.IsDir(), Modified: info.ModTime()}, nil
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

func (OS) Free(name string) (int64, error) {
	st, err := statfs(name)
	return int64(st.Bavail) * blockSize(&st), err
}

func (OS) Capacity(name string) (int64, error) {
	st, err := statfs(name)
	return int64(st.Blocks-st.Bfree+st.Bavail) * blockSize(&st), err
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

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f osFile) Allocate(offset, length int64) error { return allocate(f.File, offset, length) }

func (f osFile) Sync() error {
	if neverSync {
		return nil
	}
	return f.File.Sync()
}

func (f osFile) Datasync() error {
	if neverSync {
		return nil
	}
	return datasyncFile(f.File)
}

func (f osFile) WriteBack(offset, length int64) error {
	if neverSync {
		return nil
	}
	return writeBack(f.File, offset, length)
}

func (f osFile) DropCache(offset, length int64) error {
	if neverSync {
		return nil
	}
	return dropCache(f.File, offset, length)
}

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

// HasName reports whether an open file that was removed under one name has another name (a hard
// link).
func HasName(f File) bool {
	in := f.OSFile()
	if in == nil {
		return false // in memory
	}
	var st unix.Stat_t
	err := control(in, "fstat", func(fd int) error { return unix.Fstat(fd, &st) })
	return err != nil || st.Nlink > 0
}
