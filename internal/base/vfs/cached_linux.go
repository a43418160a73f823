package vfs

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

var osPageSize = int64(os.Getpagesize())

// cached asks cachestat(2), and mincore(2) if cachestat does not find all pages: cachestat needs
// Linux 6.5, and does not see the pages of a file on overlayfs.
func cached(f *os.File, offset, length int64) (all bool) {
	first := offset / osPageSize
	pages := (offset+length-1)/osPageSize - first + 1
	_ = control(f, "cachestat", func(fd int) error { // all stays false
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
	defer func() { _ = unix.MunmapPtr(mapped, uintptr(pages*osPageSize)) }() // the range is valid
	var states [1024]byte
	for done := int64(0); done < pages; done += int64(len(states)) {
		n := min(pages-done, int64(len(states)))
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(mapped)+uintptr(done*osPageSize),
			uintptr(n*osPageSize), uintptr(unsafe.Pointer(&states[0])))
		if errno != 0 {
			return false
		}
		for _, state := range states[:n] {
			if state&1 == 0 {
				return false
			}
		}
	}
	return true
}
