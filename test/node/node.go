package node

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"chronik/internal/cli/devcluster"
	"chronik/internal/testing/testkit"
)

// Node is one chronik process with its data directory and addresses, across restarts.
type Node struct {
	Dir   string // data directory
	Kafka string // address of the Kafka listener
	HTTP  string // address of the HTTP listener
	Args  []string
	Bin   string
	Env   []string

	t      testing.TB
	cmd    *exec.Cmd
	exited chan error
	mu     struct {
		sync.Mutex
		log bytes.Buffer
	}
}

// Binary returns the binary under test: $CHRONIK_BIN, or bin/chronik of this checkout, which is
// built if missing.
func Binary(t testing.TB) string {
	t.Helper()
	if bin := os.Getenv("CHRONIK_BIN"); bin != "" {
		return bin
	}
	root := Root(t)
	bin := filepath.Join(root, "bin", "chronik")
	cmd := exec.Command("go", "build", "-trimpath", "-o", bin, "./cmd/chronik")
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build chronik: %v\n%s", err, out)
	}
	return bin
}

// Root returns the root of this checkout.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		if dir == filepath.Dir(dir) {
			t.Fatal("no go.mod above the working directory")
		}
		dir = filepath.Dir(dir)
	}
}

// FreeAddr returns a loopback address with a free port.
func FreeAddr(t testing.TB) string {
	t.Helper()
	addrs, err := devcluster.FreeAddresses(1)
	if err != nil {
		t.Fatal(err)
	}
	return addrs[0]
}

// New prepares a node in dir with additional arguments of `chronik start`; Start runs it.
func New(t testing.TB, dir string, args ...string) *Node {
	t.Helper()
	n := &Node{t: t, Dir: dir, Bin: Binary(t), Kafka: FreeAddr(t), HTTP: FreeAddr(t), Args: append([]string{"--set", shutdownMax}, args...)}
	t.Cleanup(func() {
		n.Kill()
		if t.Failed() {
			t.Logf("log of %s:\n%s", dir, n.Log())
		}
	})
	return n
}

// Start starts the node and returns once it serves.
func (n *Node) Start() {
	n.t.Helper()
	if err := n.TryStart(); err != nil {
		n.t.Fatalf("%v\n%s", err, n.Log())
	}
}

// TryStart is Start for a node that may refuse to start.
func (n *Node) TryStart() error {
	args := append([]string{"start", "--data", n.Dir, "--kafka", n.Kafka, "--http", n.HTTP}, n.Args...)
	n.cmd = exec.Command(n.Bin, args...)
	n.cmd.Env = append(os.Environ(), n.Env...)
	n.cmd.SysProcAttr = devcluster.Orphaned(&syscall.SysProcAttr{}, syscall.SIGKILL)
	stdout, err := n.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	n.cmd.Stderr = logWriter{n}
	if err := n.cmd.Start(); err != nil {
		return err
	}
	first := make(chan string, 1)
	n.exited = make(chan error, 1)
	cmd, exited := n.cmd, n.exited
	go func() {
		lines := bufio.NewScanner(stdout)
		for i := 0; lines.Scan(); i++ {
			if i == 0 {
				first <- lines.Text()
			}
			_, _ = logWriter{n}.Write(append(lines.Bytes(), '\n'))
		}
		err := cmd.Wait() // which also waits for the rest of the log
		close(first)
		exited <- err
	}()
	select {
	case line, ok := <-first:
		if !ok || !strings.Contains(line, "serves") {
			return fmt.Errorf("chronik does not serve; last output: %q", line)
		}
		return nil
	case <-testkit.Context(n.t, Patience).Done():
		n.Kill()
		return fmt.Errorf("chronik did not serve within %v", Patience)
	}
}

// Pid returns the ID of the running process.
func (n *Node) Pid() int { return n.cmd.Process.Pid }

// Freeze stops the process with SIGSTOP and returns once it has stopped. Only Kill ends a frozen
// process.
func (n *Node) Freeze() {
	n.t.Helper()
	if err := n.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		n.t.Fatal(err)
	}
	for limit := testkit.NewLimit(Patience); !limit.Over(); {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.Pid()))
		if err != nil {
			return // the process has ended
		}
		if state := stat[bytes.LastIndexByte(stat, ')')+1:]; len(state) > 1 && (state[1] == 'T' || state[1] == 'Z') {
			return
		}
		time.Sleep(time.Millisecond)
	}
	n.t.Fatalf("process %d does not stop", n.Pid())
}

// Kill ends the process with SIGKILL if it runs, and waits for its end.
func (n *Node) Kill() { _ = n.end(syscall.SIGKILL) }

// Stop ends the process with SIGTERM and returns its error.
func (n *Node) Stop() error { return n.end(syscall.SIGTERM) }

// Wait waits until the process exits.
func (n *Node) Wait(ctx context.Context) error {
	select {
	case err := <-n.exited:
		n.cmd = nil
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *Node) end(sig os.Signal) error {
	if n.cmd == nil || n.cmd.Process == nil {
		return nil
	}
	_ = n.cmd.Process.Signal(sig) // it may have exited
	var err error
	select {
	case err = <-n.exited:
	case <-testkit.Context(n.t, 2*Patience).Done():
		_ = n.cmd.Process.Kill()
		err = fmt.Errorf("chronik still running %v after %v", 2*Patience, sig)
		<-n.exited
	}
	n.cmd = nil
	return err
}

// Log returns the output of all processes so far.
func (n *Node) Log() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.log.String()
}

type logWriter struct{ n *Node }

func (w logWriter) Write(p []byte) (int, error) {
	w.n.mu.Lock()
	defer w.n.mu.Unlock()
	if w.n.mu.log.Len() < 1<<20 {
		w.n.mu.log.Write(p)
	}
	return len(p), nil
}
