//go:build race

package vfs

// MapMemory uses the heap, because the race detector sees no other memory.
func MapMemory(size int) ([]byte, error) { return make([]byte, size), nil }

// UnmapMemory leaves the memory to the garbage collector.
func UnmapMemory([]byte) {}
