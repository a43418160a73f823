package vfs

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
)

// NoSpace reports whether a call failed for lack of space: the file system is full, a quota is used
// up, or the file has reached the size limit of the file system or the process.
func NoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EFBIG)
}

// TooManyOpen reports whether a call failed because the process (EMFILE) or the machine (ENFILE)
// has too many open files.
func TooManyOpen(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Unreadable reports whether a call other than a sync failed because of the state of the disk: the
// device cannot read the data, the file system has found damage, or a file is in the place of a
// directory or the reverse.
func Unreadable(err error) bool {
	for _, damage := range []error{syscall.EIO, syscall.EBADMSG, errFileSystemCorrupt, syscall.ENOTDIR, syscall.EISDIR} {
		if errors.Is(err, damage) {
			return !IsSync(err)
		}
	}
	return false
}

// Temporary reports whether the same call may succeed later without loss: there was no space, or
// too many files were open. A sync that failed for lack of space is not temporary, because the
// kernel may have dropped the data. Joined errors are temporary if all of them are.
func Temporary(err error) bool {
	var joined interface{ Unwrap() []error }
	if errors.As(err, &joined) {
		for _, e := range joined.Unwrap() {
			if !Temporary(e) {
				return false
			}
		}
		return true
	}
	return TooManyOpen(err) || NoSpace(err) && !IsSync(err)
}

// IsSync reports whether an error comes from a sync, or may come from one because it names neither
// file nor call.
func IsSync(err error) bool {
	var named *fs.PathError
	var link *os.LinkError
	switch {
	case errors.As(err, &named):
		return strings.Contains(named.Op, "sync")
	case errors.As(err, &link):
		return false
	}
	return true
}
