package nodetest

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"chronik/internal/base/vfs"
	"chronik/internal/cli/devcluster"
	"chronik/internal/testing/kgotest"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
	"chronik/internal/testing/vfstest"
)

// Main is the TestMain of a package that uses this one.
func Main(m *testing.M) {
	testkit.ForFakeTime()
	kgotest.ShareMutex()
	debug.SetGCPercent(300) // the heap is small, and nodes come and go
	goleak.VerifyTestMain(finalizing{m})
}

// finalizing runs the garbage collector after the tests. A finalizer that uses a channel of a
// synctest bubble then fails every run, instead of only some.
type finalizing struct{ *testing.M }

func (m finalizing) Run() int {
	code := m.M.Run()
	for range 3 { // pools keep their contents through two collections
		runtime.GC()
	}
	return code
}

// machine is what the nodes and the clients of a test share.
type machine struct {
	network   *simnet.Process // nil for the operating system's network and files
	disk      vfs.FS
	names     atomic.Int32 // ports and directories given out
	producers txntest.Kind // see RunWithBothProducers
}

// machines has the machine of each running test.
var machines sync.Map

func (m *machine) attach(t *testing.T) {
	machines.Store(t, m)
	t.Cleanup(func() { machines.Delete(t) })
}

func machineOf(t *testing.T) *machine {
	m, ok := machines.Load(t)
	if !ok {
		panic(t.Name() + " must begin with nodetest.Run or nodetest.Real")
	}
	return m.(*machine)
}

// epoch is when tests begin. In the year 2000, where a bubble begins, nodes would refuse today's
// timestamps.
var epoch = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// Run runs a test on fake time and on a machine of its own, in parallel with other tests.
func Run(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	RunAlone(t, test)
}

// RunWithBothProducers is like Run, for a test with transactions. It runs the test once for each
// kind of producer, and all clients of that run are of the kind.
func RunWithBothProducers(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	for _, kind := range txntest.Kinds {
		Sub(t, string(kind), func(t *testing.T) {
			machineOf(t).producers = kind
			test(t)
		})
	}
}

// Producers returns the kind of the test's producers.
func Producers(t *testing.T) txntest.Kind { return cmp.Or(machineOf(t).producers, txntest.NewEpochs) }

// RunAlone is like Run, for a test that cannot be parallel, because it changes the environment.
func RunAlone(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(epoch))
		// Time stops with the test, and a goroutine that is left then is a leak. Some of them end
		// only when they learn that their connection was closed.
		t.Cleanup(func() { time.Sleep(time.Second) })
		(&machine{network: simnet.Loopback(), disk: vfstest.NewMem(0)}).attach(t)
		test(t)
	})
}

// Sub is like Run, for a subtest. A test that has called Run cannot have subtests; see [Step].
func Sub(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { Run(t, test) })
}

// Step runs a part of a test, and names it if it is the first that fails.
func Step(t *testing.T, name string, step func(*testing.T)) {
	t.Helper()
	defer func(before bool) {
		if t.Failed() && !before {
			t.Logf("the step %q has failed", name)
		}
	}(t.Failed())
	step(t)
}

// Real gives a test the time, the sockets and the files of the operating system.
func Real(t *testing.T) { (&machine{disk: vfs.OS{}}).attach(t) }

// Listen is net.Listen on the test's machine.
func Listen(t *testing.T) func(network, address string) (net.Listener, error) {
	if m := machineOf(t); m.network != nil {
		return m.network.Listen
	}
	return net.Listen
}

// Dial is net.Dialer.DialContext on the test's machine.
func Dial(t *testing.T) func(ctx context.Context, network, address string) (net.Conn, error) {
	if m := machineOf(t); m.network != nil {
		return m.network.Dial
	}
	return new(net.Dialer).DialContext
}

// FreeAddresses returns unused loopback addresses, for nodes whose address must be known before
// their start, or stay after it.
func FreeAddresses(t *testing.T, n int) (addrs []string) {
	t.Helper()
	m := machineOf(t)
	if m.network == nil {
		addrs, err := devcluster.FreeAddresses(n)
		if err != nil {
			t.Fatal(err)
		}
		return addrs
	}
	for range n {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", 20000+m.names.Add(1))) // simnet chooses from 40000 on
	}
	return addrs
}

// Disk returns the file system of the test's machine. Nodes read certificates and tokens, and write
// the audit log, with package os, so those files belong in t.TempDir.
func Disk(t *testing.T) vfs.FS { return machineOf(t).disk }

// Dir returns a new directory on the [Disk].
func Dir(t *testing.T) string {
	t.Helper()
	m := machineOf(t)
	if m.network == nil {
		return t.TempDir()
	}
	dir := fmt.Sprint("/dir-", m.names.Add(1))
	if err := m.disk.Mkdir(dir); err != nil {
		t.Fatal(err)
	}
	return dir
}
