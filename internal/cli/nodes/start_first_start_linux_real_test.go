//go:build integration && linux

package nodes

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"chronik/internal/cli/devcluster"
	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// command returns `chronik start` on free ports, for a test that needs more control of the process
// than the harness gives.
func command(t *testing.T, args ...string) *exec.Cmd {
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(exe, append([]string{"start", "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"}, args...)...)
	cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1")
	return cmd
}

// startWithSignals starts a command that ignores neither SIGHUP nor SIGINT. A child inherits that a
// signal is ignored, as under nohup or in a script's background job, but it inherits no handler.
func startWithSignals(cmd *exec.Cmd) error {
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, syscall.SIGHUP, syscall.SIGINT)
	defer signal.Stop(caught)
	return cmd.Start()
}

// systemCall is struct ptrace_syscall_info of ptrace(2), at the entry of a call.
type systemCall struct {
	op     uint8
	_      [23]byte
	number uint64
	args   [6]uint64
}

// changesFiles reports whether a call changes what a later process finds. Syncs do not.
func (c *systemCall) changesFiles(pid int) bool {
	switch c.number {
	case unix.SYS_OPENAT:
		return c.args[2]&unix.O_CREAT != 0
	case unix.SYS_WRITE:
		name, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", pid, c.args[0]))
		return filepath.IsAbs(name)
	}
	return slices.Contains([]uint64{unix.SYS_MKDIRAT, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_UNLINKAT,
		unix.SYS_PWRITE64, unix.SYS_FTRUNCATE, unix.SYS_FCHMOD}, c.number)
}

// signalAt runs a node, and sends it a signal before its file operation number step. It reports
// whether the node had announced its addresses by then.
func signalAt(t *testing.T, cmd *exec.Cmd, step int, signal syscall.Signal) (late bool) {
	runtime.LockOSThread() // the tracer is a thread
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Ptrace: true, Setpgid: true}
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = output.Close() }()
	cmd.Stdout, cmd.Stderr = output, output
	if err := startWithSignals(cmd); errors.Is(err, syscall.EPERM) {
		t.Skip("cannot trace a process:", err)
	} else if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Release() }()
	for pid := cmd.Process.Pid; ; {
		var status unix.WaitStatus
		thread, err := unix.Wait4(-pid, &status, unix.WALL, nil)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			t.Fatal(err)
		case !status.Stopped() && thread == pid:
			if text, _ := os.ReadFile(output.Name()); step > 0 {
				t.Fatalf("the node has ended by itself:\n%s", text)
			}
			return late
		case !status.Stopped():
			continue
		}
		deliver := status.StopSignal()
		if deliver == unix.SIGTRAP|0x80 && step > 0 {
			var call systemCall
			_, _, _ = unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GET_SYSCALL_INFO, uintptr(thread),
				unsafe.Sizeof(call), uintptr(unsafe.Pointer(&call)), 0, 0)
			if call.op == unix.PTRACE_SYSCALL_INFO_ENTRY && call.changesFiles(pid) {
				late = call.number == unix.SYS_WRITE && call.args[0] == 1
				if step--; step == 0 || late {
					step = 0
					_ = unix.Kill(pid, signal)
				}
			}
		}
		if deliver&^0x80 == unix.SIGTRAP || deliver == unix.SIGSTOP { // these come from the tracing
			deliver = 0
		}
		// The thread may be dead by now.
		_ = unix.PtraceSetOptions(thread, unix.PTRACE_O_TRACECLONE|unix.PTRACE_O_TRACESYSGOOD|unix.PTRACE_O_EXITKILL)
		_ = unix.PtraceSyscall(thread, int(deliver))
	}
}

// A kill or Ctrl-C after any file operation of a first start leaves a directory that starts.
func TestFirstStartIsStoppedAtEachFileOperation(t *testing.T) {
	const others = "--set wal.dir=DIR/wal --set audit.log=DIR/audit --set bucket=file://DIR --set " +
		"schemas=127.0.0.1:0 --set cluster.listen=127.0.0.1:0"
	for name, row := range map[string]struct {
		flags  string
		signal syscall.Signal
	}{
		"secure":      {"--secure", syscall.SIGKILL},
		"interrupted": {"--secure", syscall.SIGINT},
		"others": {"--first-user admin --first-user-password-file DIR/password --set acl=false " + others,
			syscall.SIGKILL},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			step := 1
			for !stopFirstStart(t, row.flags, step, row.signal) {
				step++
			}
			if t.Logf("%d operations", step); step < 20 {
				t.Error("the file operations were not seen")
			}
		})
	}
}

func stopFirstStart(t *testing.T, flags string, step int, signal syscall.Signal) (late bool) {
	const small = " --data DIR/data --set wal.file.bytes=1MiB --set metadata.wal.file.bytes=1MiB --set " +
		"disk.free.min.bytes=0"
	dir := t.TempDir()
	defer func() { _ = os.RemoveAll(dir) }() // long before the end of the test
	if err := os.WriteFile(dir+"/password", []byte("a password\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	args := strings.Fields(strings.ReplaceAll(flags+small, "DIR", dir))
	late = signalAt(t, command(t, args...), step, signal)
	p := harness.StartProcess(t, args...)
	line, err := p.Stdout.ReadString('\n')
	if err != nil {
		t.Fatalf("after operation %d: exit code %d: %s", step-1, p.Wait(t), &p.Stderr)
	}
	create := []string{"topic", "create", "orders", "-b", harness.LoopbackAddress.FindString(line)}
	if flags == "--secure" {
		create = append(create, "--command-config", dir+"/data/secure/admin.properties")
	}
	if code, _, stderr := harness.Run(t, create...); code != exit.OK {
		t.Fatalf("after operation %d: %s", step-1, stderr)
	}
	p.Stop(t)
	return late
}

func TestClosedTerminalStopsTheNode(t *testing.T) {
	program, person := clitest.Terminal(t)
	dir := t.TempDir()
	cmd := command(t, "--data", dir)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = program, program, program
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Pdeathsig: syscall.SIGKILL}
	if err := startWithSignals(cmd); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Kill() }()
	for shown, buf := "", make([]byte, 1024); !strings.Contains(shown, "The console is at"); {
		n, err := person.Read(buf)
		if shown += string(buf[:n]); err != nil {
			t.Fatal(err, shown)
		}
	}
	_ = person.Close()
	testkit.Eventually(t, "the node stops", func() bool {
		_, err := os.Stat(filepath.Join(dir, "chronik.pid"))
		return err != nil
	})
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

// The image's health check has the node's environment, but not its flags.
func TestHealthCheckSeesTheFlags(t *testing.T) {
	t.Setenv("CHRONIK_IMAGE_DATA", t.TempDir())
	t.Setenv("CHRONIK_IMAGE_HTTP", "none")
	addrs, err := devcluster.FreeAddresses(1)
	if err != nil {
		t.Fatal(err)
	}
	harness.StartServing(t, "--secure", "--http", addrs[0])
	if code, _, stderr := harness.Run(t, "health", "--ready"); code != exit.OK {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}
