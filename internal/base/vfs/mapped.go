//go:build !race

package vfs

import "golang.org/x/sys/unix"

// MapMemory returns memory for direct writes, outside Go's heap. UnmapMemory frees it.
func MapMemory(size int) ([]byte, error) {
	b, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err == nil {
		preferHugePages(b)
	}
	return b, err
}

// UnmapMemory frees the result of MapMemory.
func UnmapMemory(b []byte) {
	if err := unix.Munmap(b); err != nil {
		panic("vfs: free mapped memory: " + err.Error())
	}
}
