package clitest

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/vfs"
	"chronik/internal/cli/process"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
)

// began is the time at which each test begins. A bubble begins in 2000, before the dates in the
// examples of commands.
var began = time.Date(2026, time.December, 1, 12, 0, 0, 0, time.UTC)

// patience is the longest fake time that a test may take. The timers of a node never end, so
// synctest does not notice that a test with a node is stuck.
const patience = 20 * time.Minute

// startSignals starts the goroutines of os/signal. If a command in a bubble started them, they
// would belong to the bubble, and stop its time.
var startSignals = sync.OnceFunc(func() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt)
	signal.Stop(signals)
})

// Prepare must precede a bubble in which commands run. Bubble calls it.
func Prepare(t *testing.T) {
	startSignals()
	hideSettings(t)
}

// Bubble runs a test on fake time, with a sandbox in its context.
func Bubble(t *testing.T, test func(testing.TB)) {
	t.Helper()
	Prepare(t)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(began))
		stuck := time.AfterFunc(patience, func() { panic(t.Name() + " is stuck:\n" + testkit.Stacks()) })
		network := simnet.Loopback()
		t.Cleanup(func() {
			stuck.Stop()
			network.Kill()
			time.Sleep(time.Minute) // closed clients have goroutines that wait for a timer
		})
		test(With(t, process.Sandbox{Dial: network.Dial, Listen: network.Listen, FS: disk{}}))
	})
}

// hideSettings removes the variables that configure commands and nodes until the end of the test.
// They may be set for a real cluster.
//
// A test that changes the environment cannot be parallel. One variable is always hidden, so that
// such a test fails on every machine, and not only where a variable is set.
func hideSettings(t *testing.T) {
	for _, variable := range append(os.Environ(), "CHRONIK_BOOTSTRAP=") {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "CHRONIK_") || strings.HasPrefix(name, "KAFKA_") {
			t.Setenv(name, "") // restores it
			if err := os.Unsetenv(name); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// With returns t with a sandbox in its context. The test fails if a node contains a panic.
func With(t testing.TB, s process.Sandbox) testing.TB {
	testkit.FailOnPanics(t)
	return sandboxed{t, process.WithSandbox(t.Context(), s)}
}

type sandboxed struct {
	testing.TB
	ctx context.Context
}

func (s sandboxed) Context() context.Context { return s.ctx }

// Sandbox returns the sandbox of a test. The test fails if it has none.
func Sandbox(t testing.TB) process.Sandbox {
	t.Helper()
	s, ok := process.SandboxOf(t.Context())
	if !ok {
		t.Fatal("the test has no sandbox: run it with clitest.Bubble")
	}
	return s
}

// Listen opens a free port until the end of the test.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := Sandbox(t).Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// Unstarted returns an HTTP server that is closed at the end of the test.
func Unstarted(t testing.TB, h http.Handler) *httptest.Server {
	t.Helper()
	s := &httptest.Server{Listener: Listen(t), Config: &http.Server{Handler: h}}
	t.Cleanup(s.Close)
	return s
}

// Serve runs an HTTP server until the end of the test.
func Serve(t testing.TB, h http.Handler) *httptest.Server {
	t.Helper()
	s := Unstarted(t, h)
	s.Start()
	return s
}

// Client returns an HTTP client that keeps no connections.
func Client(t testing.TB) *http.Client {
	t.Helper()
	return &http.Client{Transport: &http.Transport{DialContext: Sandbox(t).Dial, DisableKeepAlives: true}}
}

// disk is the file system of nodes. Its files are real, because commands and tests read them with
// package os. What depends on the machine is replaced: syncs do nothing, the disk is never full,
// and the time of a modification is fake time.
type disk struct{ vfs.OS }

const capacity = 1 << 40

func (disk) SyncDir(name string) error {
	_, err := os.Stat(name)
	return err
}

func (disk) Free(name string) (int64, error)     { return capacity / 2, disk{}.SyncDir(name) }
func (disk) Capacity(name string) (int64, error) { return capacity, disk{}.SyncDir(name) }

func (d disk) OpenReadWrite(name string) (vfs.File, error) {
	f, err := d.OS.OpenReadWrite(name)
	if err != nil {
		return nil, err
	}
	return file{f}, nil
}

func (d disk) Create(name string) (vfs.File, error) {
	f, err := d.OS.Create(name)
	if err != nil {
		return nil, err
	}
	return file{f}, file{f}.touch(nil)
}

// file is a file of a disk that is open for writing.
type file struct{ vfs.File }

func (file) Sync() error                  { return nil }
func (file) Datasync() error              { return nil }
func (file) WriteBack(int64, int64) error { return nil }
func (file) Allocate(int64, int64) error  { return nil }

func (f file) Truncate(size int64) error { return f.touch(f.File.Truncate(size)) }

func (f file) WriteAt(b []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(b, offset)
	return n, f.touch(err)
}

func (f file) WriteDirect(pieces [][]byte, offset int64) error {
	return f.touch(f.File.WriteDirect(pieces, offset))
}

// touch sets the file's modification time to the fake time. If failed is not nil, it only returns
// that error.
func (f file) touch(failed error) error {
	if failed != nil {
		return failed
	}
	raw, err := f.OSFile().SyscallConn()
	if err != nil {
		return err
	}
	now := syscall.NsecToTimeval(time.Now().UnixNano())
	if closed := raw.Control(func(fd uintptr) { err = syscall.Futimes(int(fd), []syscall.Timeval{now, now}) }); closed != nil {
		return closed
	}
	return err
}
