//go:build integration && linux

package nodes

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"chronik/internal/testing/clitest/harness"
)

// TestTimerSlack looks at all threads of a node, because the runtime's monitor is one of them.
func TestTimerSlack(t *testing.T) {
	if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_GETPID, 0, 0, 0); errno != 0 {
		t.Skipf("SKIPPED: the threads of this build cannot be changed: %v", errno)
	}
	const usual, raised = 50 * time.Microsecond, 500 * time.Microsecond
	for _, tc := range []struct {
		processors      string
		cluster         string
		inherited, want time.Duration
	}{
		{"2", "127.0.0.1:0", usual, raised},
		{"2", "", usual, usual},
		{"8", "127.0.0.1:0", usual, usual},
		{"2", "127.0.0.1:0", time.Microsecond, time.Microsecond},
	} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			t.Setenv("GOMAXPROCS", tc.processors)
			runtime.LockOSThread() // the thread starts the node, and ends with the test
			if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(tc.inherited), 0, 0, 0); err != nil {
				t.Skipf("SKIPPED: no timer slack: %v", err)
			}
			p := harness.StartProcess(t, "--data", t.TempDir(), "--set", "cluster.listen="+tc.cluster)
			if _, err := p.Stdout.ReadString('\n'); err != nil {
				t.Fatal(err)
			}
			threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", p.Cmd.Process.Pid))
			if len(threads) < 2 {
				t.Errorf("threads %v", threads)
			}
			for _, thread := range threads {
				got, err := os.ReadFile(filepath.Join("/proc", filepath.Base(thread), "timerslack_ns"))
				if os.IsPermission(err) {
					t.Skipf("SKIPPED: %v", err)
				}
				if want := fmt.Sprint(tc.want.Nanoseconds()); err == nil && strings.TrimSpace(string(got)) != want {
					t.Errorf("%s: %s ns, want %s", thread, strings.TrimSpace(string(got)), want)
				}
			}
			_ = p.Cmd.Process.Kill()
			_ = p.Cmd.Wait() // before its directory is removed
		})
	}
}
