package clitest

import (
	"os"
	"syscall"
	"time"

	"chronik/internal/base/vfs"
)

// disk is the file system of nodes. Its files are real, because commands and tests read them with
// package os. What depends on the machine is replaced: syncs do nothing, the disk is never full,
// and the time of a modification is fake time.
type disk struct{ vfs.OS }

const capacity = 1 << 40

func (disk) SyncDir(name string) error {
	_, err := os.Stat(name)
	return err
}

func (disk) Free(name string) (int64, error)     { return capacity / 2, disk{}.SyncDir(name) }
func (disk) Capacity(name string) (int64, error) { return capacity, disk{}.SyncDir(name) }

func (d disk) OpenReadWrite(name string) (vfs.File, error) {
	f, err := d.OS.OpenReadWrite(name)
	if err != nil {
		return nil, err
	}
	return file{f}, nil
}

func (d disk) Create(name string) (vfs.File, error) {
	f, err := d.OS.Create(name)
	if err != nil {
		return nil, err
	}
	return file{f}, file{f}.touch(nil)
}

// file is a file of a disk that is open for writing.
type file struct{ vfs.File }

func (file) Sync() error                  { return nil }
func (file) Datasync() error              { return nil }
func (file) WriteBack(int64, int64) error { return nil }
func (file) Allocate(int64, int64) error  { return nil }

func (f file) Truncate(size int64) error { return f.touch(f.File.Truncate(size)) }

func (f file) WriteAt(b []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(b, offset)
	return n, f.touch(err)
}

// touch sets the time of a modification, unless that has failed.
func (f file) touch(failed error) error {
	if failed != nil {
		return failed
	}
	raw, err := f.OSFile().SyscallConn()
	if err != nil {
		return err
	}
	now := syscall.NsecToTimeval(time.Now().UnixNano())
	if closed := raw.Control(func(fd uintptr) { err = syscall.Futimes(int(fd), []syscall.Timeval{now, now}) }); closed != nil {
		return closed
	}
	return err
}
