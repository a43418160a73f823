//go:build !linux || portable

package vfs

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// errFileSystemCorrupt has no error number of its own on this operating system.
const errFileSystemCorrupt = unix.EIO

// datasyncFile uses fsync, which does more than fdatasync, never less.
func datasyncFile(f *os.File) error { return f.Sync() }

func allocate(*os.File, int64, int64) error { return errors.ErrUnsupported }

func writeDirect(*os.File, [][]byte, int64) error { return errors.ErrUnsupported }

func writeVector(*os.File, [][]byte, int64) error { return errors.ErrUnsupported }

// preferHugePages does nothing on this operating system.
func preferHugePages([]byte) {}

// writeBack does nothing: there is no such system call.
func writeBack(*os.File, int64, int64) error { return nil }

func awaitWriteBack(*os.File, int64, int64) error { return nil }

// dropCache does nothing, because this operating system has no such system call. Only Linux needs
// it, to discard pages that a failed fsync has marked clean.
func dropCache(*os.File, int64, int64) error { return nil }

func setReadAhead(*os.File, bool) error { return nil }

func blockSize(st *unix.Statfs_t) int64 { return int64(st.Bsize) }

func renameNew(oldName, newName string) error { return linkNew(oldName, newName) }

func readOnce(*os.File, []byte, int64) int { return 0 }

func cached(*os.File, int64, int64) bool { return false }
