//go:build !portable

package process

import (
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// While goroutines block in system calls, as a node's do for each sync, the monitor thread of Go's
// runtime wakes up every 20 µs. On two processors that takes a tenth of the time of a cluster's
// member. The kernel's timer slack lets it sleep longer; other timers of the process may fire that
// much later, too. A single node gains less, and loses a tenth of its rate with sync=interval.
const (
	timerSlack = 500 * time.Microsecond
	// kernelSlack is the default of Linux. Another value is an operator's choice, such as systemd's
	// TimerSlackNSec.
	kernelSlack = 50 * time.Microsecond
)

// RelaxTimers raises the timer slack of all threads, and so of the threads that they start. A
// failure is harmless: the node is just slower.
func RelaxTimers() {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err == nil && time.Duration(slack) == kernelSlack && runtime.GOMAXPROCS(0) == 2 {
		_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0) // fails with ENOTSUP in a build with cgo
	}
}
