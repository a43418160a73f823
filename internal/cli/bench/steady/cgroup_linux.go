//go:build !portable

package steady

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// writePages writes the dirty pages of a file. Unlike fsync, it adds no writes of its own.
func writePages(f *os.File) error {
	const flags = unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WRITE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	if err := unix.SyncFileRange(int(f.Fd()), 0, 0, flags); err != nil && !errors.Is(err, unix.ESPIPE) {
		return &os.PathError{Op: "sync_file_range", Path: f.Name(), Err: err}
	}
	return nil
}

// inCgroup calls f on a thread in a cgroup of version 1, and then moves the thread to its parent.
func inCgroup(dir string, f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread := strconv.Itoa(unix.Gettid())
	if err := control(dir, "tasks", thread); err != nil {
		return err
	}
	return errors.Join(f(), control(filepath.Dir(dir), "tasks", thread))
}
