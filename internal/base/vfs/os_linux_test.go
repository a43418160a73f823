//go:build !portable

package vfs

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// virtiofs and FUSE report a preferred I/O size that is not the unit of the counts; older file
// systems leave f_frsize zero.
func TestBlockSize(t *testing.T) {
	for _, c := range []struct {
		bsize, frsize, want int64
	}{{1 << 20, 4096, 4096}, {4096, 4096, 4096}, {4096, 0, 4096}} {
		if got := blockSize(&unix.Statfs_t{Bsize: c.bsize, Frsize: c.frsize}); got != c.want {
			t.Errorf("f_bsize %d, f_frsize %d: %d, want %d", c.bsize, c.frsize, got, c.want)
		}
	}
}

// TestLinkNew tests the way to rename files on NFS, which may repeat a request after a lost
// response.
func TestLinkNew(t *testing.T) {
	a, b := t.TempDir()+"/a", t.TempDir()+"/b"
	for _, name := range []string{a, b} {
		if err := os.WriteFile(name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := linkNew(a, b); !errors.Is(err, fs.ErrExist) {
		t.Errorf("rename to an existing file: %v", err)
	}
	if err := errors.Join(os.Remove(b), os.Link(a, b), linkNew(a, b)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(a); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the old name is left: %v", err)
	}
}

// An error after which the next sync still writes the pages must not stop the process.
func TestKeepsPages(t *testing.T) {
	for err, want := range map[error]bool{unix.ENOSYS: true, unix.ENOMEM: true, unix.EIO: false, unix.ENOSPC: false, unix.EDQUOT: false, unix.EROFS: false} {
		if got := keepsPages(&fs.PathError{Op: "sync_file_range", Err: err}); got != want {
			t.Errorf("%v: %v, want %v", err, got, want)
		}
	}
}

func TestAwaitWriteBackReportsOnlyFailedWrites(t *testing.T) {
	for name, c := range map[string]struct{ waiting, withoutFlags, want error }{
		"success":                {},
		"gVisor":                 {waiting: unix.ENOSYS},
		"a filter of calls":      {waiting: unix.EPERM, withoutFlags: unix.EPERM},
		"a failed write":         {waiting: unix.EIO, want: unix.EIO},
		"a write without rights": {waiting: unix.EPERM, want: unix.EPERM},
	} {
		got := awaitWith(func(flags int) error {
			if flags == 0 {
				return c.withoutFlags
			}
			return c.waiting
		})
		if got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
