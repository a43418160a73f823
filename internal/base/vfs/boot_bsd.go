//go:build !linux

package vfs

import "golang.org/x/sys/unix"

// boot returns the kernel's random ID of this boot.
func boot() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid") // only macOS has it
	return id
}
