package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"time"
)

// FS is a file system. Names are slash-separated paths. Errors satisfy errors.Is with
// fs.ErrNotExist, fs.ErrExist, syscall.ENOSPC and syscall.EIO, as those of package os do, and name
// the path.
//
// Creating, renaming and removing a name are durable only after SyncDir of its directory; a new
// directory is durable only after SyncDir of its parent.
type FS interface {
	// Open opens an existing file for reading.
	Open(name string) (File, error)
	// OpenReadWrite opens an existing file for reading and writing.
	OpenReadWrite(name string) (File, error)
	// Create creates a file for reading and writing; fs.ErrExist if the name exists.
	Create(name string) (File, error)
	Remove(name string) error
	// RemoveAll removes a directory and its contents; a missing name is not an error.
	RemoveAll(name string) error
	// Rename replaces newName if it exists.
	Rename(oldName, newName string) error
	// RenameNew renames a file; fs.ErrExist if newName exists. After a crash a network file system
	// may have both names.
	RenameNew(oldName, newName string) error
	// Mkdir creates a directory; fs.ErrExist if the name exists, fs.ErrNotExist if its parent does
	// not.
	Mkdir(name string) error
	MkdirAll(name string) error
	// ReadDir returns the names in a directory, sorted.
	ReadDir(name string) ([]string, error)
	Stat(name string) (Info, error)
	// SyncDir makes the directory's entries durable.
	SyncDir(name string) error
	// Lock takes an exclusive lock on a file, which it creates if necessary, until the returned
	// Closer is closed or the process ends. The error is ErrLocked if the lock is taken.
	Lock(name string) (io.Closer, error)
	// Free returns the space available to an unprivileged writer on the file system of name, in
	// bytes.
	Free(name string) (int64, error)
	// Capacity returns the total space for an unprivileged writer on the file system of name, in
	// bytes.
	Capacity(name string) (int64, error)
	// Boot returns an ID that changes when the machine restarts, which may lose unsynced writes.
	// The result is empty if the ID is unknown.
	Boot() string
	// Now returns the time of the clock that modification times are taken from.
	Now() time.Time
}

// Info describes a file.
type Info struct {
	Name string
	Size int64 // bytes
	Dir  bool
	// Modified is the time of the last write to the content.
	Modified time.Time
}

// File is an open file. ReadAt and WriteAt may run concurrently. Writes go to the page cache; only
// Sync and Datasync make them durable.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Name() string
	Size() (int64, error)
	Truncate(size int64) error
	// Allocate reserves disk space for a range, so that writing it does not fail for lack of space.
	// The size stays, and a truncation frees the space. Not every file system supports it.
	Allocate(offset, length int64) error
	// Sync is fsync: it writes the content and the whole inode.
	Sync() error
	// Datasync is fdatasync: it writes the content and the metadata needed to read it back, such as
	// the size.
	Datasync() error
	// WriteBack starts to write the dirty pages of a range to the disk (sync_file_range). It does
	// not wait for them and makes nothing durable, but leaves less work for the next sync. After an
	// error pages may be lost, as after a failed sync.
	WriteBack(offset, length int64) error
	// DropCache drops the clean cached pages of a range (POSIX_FADV_DONTNEED), so that the next
	// read comes from the disk. length 0 means to the end.
	DropCache(offset, length int64) error
	// Cached reports whether a range that is not empty is in the page cache, so that reading it
	// does not involve the disk. It returns false if that is unknown.
	Cached(offset, length int64) bool
	// Modified returns the time of the last write to the content, by any process.
	Modified() (time.Time, error)
	// OSFile returns the file for sendfile and splice; nil if there is none.
	OSFile() *os.File
}

// Copied wraps a file so that it is read by copying, never with sendfile.
type Copied struct{ File }

// OSFile returns nil.
func (Copied) OSFile() *os.File { return nil }

// NoSpace reports whether a call failed for lack of space: the file system is full, a quota is used
// up, or the file has reached the size limit of the file system or the process.
func NoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EFBIG)
}

// TooManyOpen reports whether a call failed because the process (EMFILE) or the machine (ENFILE)
// has too many open files.
func TooManyOpen(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Unreadable reports whether a call other than a sync failed because of the state of the disk: the
// device cannot read the data, the file system has found damage, or a file is in the place of a
// directory or the reverse.
func Unreadable(err error) bool {
	for _, damage := range []error{syscall.EIO, syscall.EBADMSG, errFileSystemCorrupt, syscall.ENOTDIR, syscall.EISDIR} {
		if errors.Is(err, damage) {
			return !IsSync(err)
		}
	}
	return false
}

// Temporary reports whether the same call may succeed later without loss: there was no space, or
// too many files were open. A sync that failed for lack of space is not temporary, because the
// kernel may have dropped the data. Joined errors are temporary if all of them are.
func Temporary(err error) bool {
	var joined interface{ Unwrap() []error }
	if errors.As(err, &joined) {
		for _, e := range joined.Unwrap() {
			if !Temporary(e) {
				return false
			}
		}
		return true
	}
	return TooManyOpen(err) || NoSpace(err) && !IsSync(err)
}

// IsSync reports whether an error comes from a sync, or may come from one because it names neither
// file nor call.
func IsSync(err error) bool {
	var named *fs.PathError
	var link *os.LinkError
	switch {
	case errors.As(err, &named):
		return strings.Contains(named.Op, "sync")
	case errors.As(err, &link):
		return false
	}
	return true
}
