// Package vfs is how all other packages access files. [OS] is the operating system's file system;
// tests replace it with those of package vfstest. [Patient] waits while too many files are open.
// [ReplaceFile] replaces a small file atomically, and [SyncAll] syncs many files. [Temporary] tells
// temporary errors from errors that may have lost data.
//
// Any call may block for as long as the disk does, so no mutex is held during a call. Start reading
// at vfs.go.
package vfs
