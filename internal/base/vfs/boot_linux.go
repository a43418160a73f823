package vfs

import "os"

// boot returns the kernel's random ID of this boot.
func boot() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without /proc, the ID stays empty (unknown)
	return string(id)
}
