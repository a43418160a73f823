package vfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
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
	Size int64 // in bytes
	Dir  bool
	// Modified is the time of the last write to the content.
	Modified time.Time
	// Device tells the file systems of a machine apart until it restarts; 0 if it is unknown.
	Device uint64
}

// File is an open file. ReadAt and WriteAt may run concurrently. Writes go to the page cache; only
// Sync and Datasync make them durable.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Name() string
	// WriteDirect writes pieces, one after another, past the page cache (O_DIRECT), and waits for
	// the disk. They still need a sync. The offset, and each piece's address and size, must be
	// multiples of BlockSize, and no other write to these blocks may run. Not every file system
	// supports it. After an error the range's content is unknown, and WriteAt can write it.
	WriteDirect(pieces [][]byte, offset int64) error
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
	// AwaitWriteBack waits for the writes of a range that have started. It makes nothing durable.
	// Its error counts as a failed sync of the file, because the next sync no longer reports it. So
	// it must not be used on a file that another goroutine syncs.
	AwaitWriteBack(offset, length int64) error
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
	return IsAny(err, syscall.EIO, syscall.EBADMSG, errFileSystemCorrupt, syscall.ENOTDIR, syscall.EISDIR) && !IsSync(err)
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

// IsSync reports whether an error comes from a sync. An error that names neither a file nor a call
// counts too, because it might.
func IsSync(err error) bool {
	var named *fs.PathError
	switch {
	case errors.As(err, &named):
		return strings.Contains(named.Op, "sync")
	case errors.As(err, new(*os.LinkError)):
		return false
	}
	return true
}

// TempSuffix ends the name under which ReplaceFile writes the new content. A crash may leave such a
// file behind.
const TempSuffix = ".tmp"

// smallFileMax bounds the size of a file for ReadFile, in bytes.
const smallFileMax = 1 << 30

// ErrTooLarge is returned by ReadFile for a file larger than smallFileMax.
var ErrTooLarge = errors.New("file too large")

// ReplaceFile replaces the content of a small file, or creates it, atomically and durably: it
// writes a temporary file, syncs it, renames it and syncs the directory. After an error the file
// has the old or the new content, and a later power loss may switch it to the other.
func ReplaceFile(fsys FS, name string, content []byte) error {
	temp := name + TempSuffix
	if err := fsys.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(temp)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(content, 0)
	if err == nil {
		err = f.Sync()
	}
	if e := f.Close(); err == nil {
		err = e
	}
	if err != nil {
		_ = fsys.Remove(temp) // it may have taken the disk's last free space
		return err
	}
	if err := fsys.Rename(temp, name); err != nil {
		return err
	}
	return fsys.SyncDir(path.Dir(name))
}

// ReadFile returns the content of a small file.
func ReadFile(fsys FS, name string) ([]byte, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > smallFileMax {
		return nil, fmt.Errorf("read %s: %w: %d bytes", name, ErrTooLarge, size)
	}
	b := make([]byte, size)
	if n, err := f.ReadAt(b, 0); int64(n) < size {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return b, nil
}

// Format describes the framing that the small files of a node share: they begin with an 8-byte
// magic and a 2-byte version, and end with the CRC-32C of all preceding bytes.
type Format struct {
	Magic      string
	Version    uint16
	HeaderSize int // bytes, magic and version included
	Order      interface {
		binary.ByteOrder
		binary.AppendByteOrder
	}
}

// Begin returns the magic and the version, with room for size bytes after the header.
func (f *Format) Begin(size int) []byte {
	return f.Order.AppendUint16(append(make([]byte, 0, f.HeaderSize+size+4), f.Magic...), f.Version)
}

// Seal appends the checksum to a file's content.
func (f *Format) Seal(content []byte) []byte {
	return f.Order.AppendUint32(content, crc32c.Sum(content))
}

// Check returns an error if a file is not a valid file of this format.
func (f *Format) Check(file []byte) error {
	sumAt := len(file) - 4
	switch {
	case len(file) >= len(f.Magic) && string(file[:len(f.Magic)]) != f.Magic:
		return fmt.Errorf("wrong file type: it does not begin with %q", f.Magic)
	case sumAt < f.HeaderSize:
		return fmt.Errorf("truncated to %d bytes", len(file))
	case f.Order.Uint32(file[sumAt:]) != crc32c.Sum(file[:sumAt]):
		return errors.New("checksum mismatch")
	case f.Order.Uint16(file[8:]) != f.Version:
		return &VersionError{Found: f.Order.Uint16(file[8:]), Known: f.Version}
	}
	return nil
}

// VersionError says that a file is intact, but has a format version that this release cannot read.
type VersionError struct{ Found, Known uint16 }

func (e *VersionError) Error() string {
	return fmt.Sprintf("format version %d is not supported; this release reads version %d", e.Found, e.Known)
}

// Open checks a file like Check, and returns a cursor over the bytes between version and checksum.
func (f *Format) Open(file []byte) (cursor.Cursor, error) {
	if err := f.Check(file); err != nil {
		return cursor.Cursor{}, err
	}
	fields := file[len(f.Magic)+2 : len(file)-4]
	if f.Order == binary.BigEndian {
		return cursor.BigEndian(fields), nil
	}
	return cursor.LittleEndian(fields), nil
}

// IsAny reports whether err matches one of the targets.
func IsAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
