//go:build integration

package cli

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// takenPort returns an address that is in use until the end of the test.
func takenPort(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

func TestRefusedStartKeepsTheSecurity(t *testing.T) {
	dir, taken := t.TempDir(), takenPort(t)
	refuse := func(want string, secured bool, args ...string) {
		t.Helper()
		p := harness.StartProcess(t, append([]string{"--secure", "--data", dir}, args...)...)
		if code := p.Wait(t); code == exit.OK || !strings.Contains(p.Stderr.String(), want) {
			t.Errorf("%v: exit code %d, want %q: %s", args, code, want, &p.Stderr)
		}
		if absent(filepath.Join(dir, secure.Dir)) == secured || secure.WasSecured(dir) != secured {
			t.Fatalf("%v: the directory is no longer as it was; secured before: %t", args, secured)
		}
	}
	p, _, _ := harness.StartServing(t, "--data", dir)
	refuse("is in use by process", false)
	p.Stop(t)
	refuse("address already in use", false, "--http", taken)
	refuse("node.id", false, "--set", "node.id=2")
	p, _, line := harness.StartServing(t, "--data", dir)
	if p.Stop(t); strings.Contains(line, "sasl") {
		t.Errorf("a plain start after the refused ones: %s", line)
	}

	p, _, _ = harness.StartServing(t, "--data", dir, "--secure")
	refuse("is in use by process", true)
	p.Stop(t)
	refuse("address already in use", true, "--http", taken)
	refuse("node.id", true, "--set", "node.id=2")
	if !absent(filepath.Join(dir, secure.Dir, "node-2")) || absent(filepath.Join(dir, secure.Dir, "node-1")) {
		t.Error("the refused start has changed the certificates")
	}
}

func TestRefusedDevWritesNothing(t *testing.T) {
	dir := t.TempDir()
	_, port, _ := strings.Cut(takenPort(t), ":")
	code, _, stderr := harness.Run(t, "dev", "--secure", "--nodes", "1", "--data", dir,
		"--kafka-port", port, "--cluster-port", "0", "--http-port", "0")
	if files, err := os.ReadDir(dir); code != exit.Failure || !strings.Contains(stderr, "is taken") || len(files) > 0 {
		t.Errorf("exit code %d, files %v, %v: %s", code, files, err, stderr)
	}
}

func TestInterruptedStartRemovesTheProcessFile(t *testing.T) {
	dir := t.TempDir()
	pid := filepath.Join(dir, "chronik.pid")
	p := harness.StartProcess(t, "--data", dir, "--set", "cluster.listen=127.0.0.1:0", "--set", "cluster.join="+takenPort(t))
	testkit.Eventually(t, "the node opens its directory", func() bool { return !absent(pid) })
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code := p.Wait(t); code != exit.Cut || !absent(pid) {
		t.Errorf("exit code %d, process file removed: %t: %s", code, absent(pid), &p.Stderr)
	}
}

func TestCopyOfDirectoryIsNotRunning(t *testing.T) {
	dir, copied := t.TempDir(), t.TempDir()
	p, addr, _ := harness.StartServing(t, "--data", dir)
	defer p.Stop(t)
	for _, name := range []string{"lock", "node", "chronik.pid"} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err = errors.Join(err, os.WriteFile(filepath.Join(copied, name), text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	other := harness.StartProcess(t, "--data", copied, "--http", addr)
	code, said := other.Wait(t), other.Stderr.String()
	if code != exit.Failure || strings.Contains(said, "Process") || !strings.Contains(said, "another address with --http") {
		t.Errorf("exit code %d: %s", code, said)
	}
}
