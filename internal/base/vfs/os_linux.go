//go:build !portable

package vfs

import (
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// errFileSystemCorrupt is what ext4, XFS and btrfs return for damaged metadata.
const errFileSystemCorrupt = unix.EUCLEAN

func datasyncFile(f *os.File) error { return control(f, "fdatasync", unix.Fdatasync) }

// allocate reserves disk space. It fails where a reservation would not guarantee that a write
// succeeds: on file systems that copy on write, and beyond the process's limit for the size of
// files.
func allocate(f *os.File, offset, length int64) error {
	return control(f, "fallocate", func(fd int) error {
		var st unix.Statfs_t
		var limit unix.Rlimit
		if err := errors.Join(unix.Fstatfs(fd, &st), unix.Getrlimit(unix.RLIMIT_FSIZE, &limit)); err != nil {
			return err
		}
		switch {
		case st.Type != unix.EXT4_SUPER_MAGIC && st.Type != unix.XFS_SUPER_MAGIC && st.Type != unix.TMPFS_MAGIC:
			return errors.ErrUnsupported
		case uint64(offset+length) > limit.Cur:
			return unix.EFBIG
		}
		return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, offset, length)
	})
}

// writeDirect opens the file again for each write, which takes microseconds. O_DIRECT on the
// file's own descriptor would apply to concurrent reads, and a second one for each file would halve
// the number of files that can be open.
func writeDirect(f *os.File, pieces [][]byte, offset int64) error {
	return control(f, "pwritev", func(fd int) error {
		direct, err := unix.Open("/proc/self/fd/"+strconv.Itoa(fd), unix.O_WRONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		return errors.Join(pwritev(direct, pieces, offset), unix.Close(direct))
	})
}

func writeVector(f *os.File, pieces [][]byte, offset int64) error {
	return control(f, "pwritev", func(fd int) error { return pwritev(fd, pieces, offset) })
}

func pwritev(fd int, pieces [][]byte, offset int64) error {
	n, err := unix.Pwritev(fd, pieces, offset)
	if err == nil && n < SizeOf(pieces) {
		return io.ErrShortWrite
	}
	return err
}

// preferHugePages asks for huge pages for memory that begins at a page boundary.
func preferHugePages(b []byte) {
	_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // small pages work, too
}

func writeBack(f *os.File, offset, length int64) error {
	err := syncRange(f, offset, length, unix.SYNC_FILE_RANGE_WRITE)
	if keepsPages(err) {
		return nil
	}
	return err
}

func awaitWriteBack(f *os.File, offset, length int64) error {
	return awaitWith(func(flags int) error { return syncRange(f, offset, length, flags) })
}

// awaitWith waits with a call of sync_file_range, and returns nil if that is unavailable.
func awaitWith(call func(flags int) error) error {
	err := call(unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	if errors.Is(err, unix.ENOSYS) { // gVisor lacks only this flag
		return nil
	}
	// A failed write can have the other errors too. An unavailable call also fails without flags.
	if keepsPages(err) && call(0) != nil {
		return nil
	}
	return err
}

func syncRange(f *os.File, offset, length int64, flags int) error {
	return control(f, "sync_file_range", func(fd int) error { return unix.SyncFileRange(fd, offset, length, flags) })
}

// keepsPages reports whether an error of sync_file_range is harmless, because the pages are still
// dirty: the call is not available, as in some sandboxes, or the kernel has no memory for the
// requests. The next sync writes the pages.
func keepsPages(err error) bool {
	return IsAny(err, unix.ENOSYS, unix.EINVAL, unix.ESPIPE, unix.EPERM, unix.ENOTSUP, unix.ENOMEM, unix.EAGAIN)
}

func dropCache(f *os.File, offset, length int64) error {
	return control(f, "fadvise", func(fd int) error {
		return unix.Fadvise(fd, offset, length, unix.FADV_DONTNEED)
	})
}

func setReadAhead(f *os.File, on bool) error {
	advice := unix.FADV_RANDOM
	if on {
		advice = unix.FADV_NORMAL
	}
	return control(f, "fadvise", func(fd int) error { return unix.Fadvise(fd, 0, 0, advice) })
}

func readOnce(f *os.File, b []byte, offset int64) (n int) {
	// The call fails with EOPNOTSUPP before Linux 6.14, and on some file systems.
	_ = control(f, "preadv2", func(fd int) (err error) {
		n, err = unix.Preadv2(fd, [][]byte{b}, offset, unix.RWF_DONTCACHE)
		return err
	})
	return max(n, 0)
}

// blockSize returns the unit of the block counts of statfs, in bytes: f_frsize. f_bsize is the
// preferred I/O size, which is larger on FUSE, virtiofs and NFS.
func blockSize(st *unix.Statfs_t) int64 {
	if st.Frsize > 0 {
		return int64(st.Frsize)
	}
	return int64(st.Bsize)
}

func renameNew(oldName, newName string) error {
	err := unix.Renameat2(unix.AT_FDCWD, oldName, unix.AT_FDCWD, newName, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) { // the file system lacks such a rename, as NFS does
		if linked := linkNew(oldName, newName); !errors.Is(linked, unix.EPERM) {
			return linked
		}
	}
	if err != nil {
		return &os.LinkError{Op: "rename", Old: oldName, New: newName, Err: err}
	}
	return nil
}

var osPageSize = int64(os.Getpagesize())

// cached asks cachestat(2), and mincore(2) if cachestat does not find all pages: cachestat needs
// Linux 6.5, and does not see the pages of a file on overlayfs.
func cached(f *os.File, offset, length int64) (all bool) {
	first := offset / osPageSize
	pages := (offset+length-1)/osPageSize - first + 1
	_ = control(f, "cachestat", func(fd int) error { // after an error, all stays false
		var stat unix.Cachestat_t
		part := unix.CachestatRange{Off: uint64(offset), Len: uint64(length)}
		all = unix.Cachestat(uint(fd), &part, &stat, 0) == nil && stat.Cache >= uint64(pages) ||
			resident(fd, first, pages)
		return nil
	})
	return all
}

// resident reports whether mincore finds all of the pages. The mapping is never read.
func resident(fd int, first, pages int64) bool {
	mapped, err := unix.MmapPtr(fd, first*osPageSize, nil, uintptr(pages*osPageSize), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return false
	}
	defer func() { _ = unix.MunmapPtr(mapped, uintptr(pages*osPageSize)) }() // cannot fail: the range was just mapped
	var states [1024]byte
	for done := int64(0); done < pages; done += int64(len(states)) {
		n := min(pages-done, int64(len(states)))
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(mapped)+uintptr(done*osPageSize),
			uintptr(n*osPageSize), uintptr(unsafe.Pointer(&states[0])))
		if errno != 0 || slices.ContainsFunc(states[:n], func(state byte) bool { return state&1 == 0 }) {
			return false
		}
	}
	return true
}
