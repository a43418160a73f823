//go:build !portable

package consume

import (
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// drained waits for the given time, or until the pipe's reader is gone, and reports whether the
// pipe is empty. The error is EPIPE if it has no reader.
func drained(pipe *os.File, wait time.Duration) (empty bool, err error) {
	raw, err := pipe.SyscallConn()
	if err != nil {
		return false, err
	}
	failed := raw.Control(func(fd uintptr) {
		timeout := unix.NsecToTimespec(wait.Nanoseconds())
		polled := []unix.PollFd{{Fd: int32(fd)}}
		_, _ = unix.Ppoll(polled, &timeout, nil) // a signal only shortens the wait
		var unread int
		unread, err = unix.IoctlGetInt(int(fd), unix.TIOCINQ)
		empty = err == nil && unread == 0
		if polled[0].Revents&unix.POLLERR != 0 {
			err = syscall.EPIPE
		}
	})
	if failed != nil {
		return false, failed
	}
	return empty, err
}
