//go:build chronik_nofsync

package vfs

// neverSync disables syncs in the build with which test/powercut verifies that it detects missing ones.
const neverSync = true
