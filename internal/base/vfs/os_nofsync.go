//go:build chronik_nofsync

package vfs

// neverSync disables syncs in the build that test/powercut uses to verify that it detects missing
// syncs.
const neverSync = true
