//go:build !chronik_nofsync

package vfs

const neverSync = false
