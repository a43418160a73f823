//go:build integration

package cli

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/vfs"
	"chronik/internal/cli/exit"
	sandbox "chronik/internal/cli/process"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
)

// process is a chronik process.
type process struct {
	cmd    *exec.Cmd
	stdout *bufio.Reader
	stderr bytes.Buffer
}

func startProcess(t *testing.T, args ...string) *process {
	t.Helper()
	return startCommand(t, append([]string{"start", "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"}, args...)...)
}

func startCommand(t *testing.T, args ...string) *process {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p := &process{cmd: exec.Command(exe, args...)}
	p.cmd.Env = append(os.Environ(), "CHRONIK_TEST_MAIN=1", "CHRONIK_SHUTDOWN_MAX_MS=50000") // longer than the limit of wait
	p.cmd.Stderr = &p.stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.stdout = bufio.NewReader(stdout)
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.cmd.Process.Kill() })
	return p
}

// wait waits for the process and returns the exit code.
func (p *process) wait(t *testing.T) int {
	t.Helper()
	_, _ = io.Copy(io.Discard, p.stdout)
	done := make(chan error, 1)
	go func() { done <- p.cmd.Wait() }()
	select {
	case err := <-done:
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			t.Fatal(err)
		}
		return p.cmd.ProcessState.ExitCode()
	case <-testkit.Context(t, 30*time.Second).Done():
		t.Fatalf("the process has not exited:\n%s", &p.stderr)
		return -1
	}
}

func TestStartAndStop(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for round := range 2 {
		p := startProcess(t, "--data", dir)
		line, err := p.stdout.ReadString('\n')
		m := firstLine.FindStringSubmatch(line)
		if err != nil || m == nil || m[3] != dir {
			t.Fatalf("first line %q, %v\n%s", line, err, &p.stderr)
		}
		if hint, err := p.stdout.ReadString('\n'); err != nil || !strings.Contains(hint, "chronik produce greetings -b "+m[1]) {
			t.Errorf("second line %q, %v", hint, err)
		}
		if round == 0 {
			if line, err := p.stdout.ReadString('\n'); err != nil || line != "The data directory "+dir+" is new.\n" {
				t.Errorf("third line %q, %v", line, err)
			}
		}
		if line, err := p.stdout.ReadString('\n'); err != nil || line != "The console is at http://"+m[2]+"/console/\n" {
			t.Errorf("last line %q, %v", line, err)
		}
		conn, err := net.Dial("tcp", m[1])
		if err != nil {
			t.Fatal(err)
		}
		pid, err := os.ReadFile(filepath.Join(dir, "chronik.pid"))
		if err != nil || strings.TrimSpace(string(pid)) == "" {
			t.Errorf("process file: %q, %v", pid, err)
		}

		other := startProcess(t, "--data", dir)
		if code := other.wait(t); code != exit.Failure || !strings.Contains(other.stderr.String(), "process "+strings.TrimSpace(string(pid))) {
			t.Errorf("a second node on the same directory: exit code %d, %s", code, &other.stderr)
		}

		if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if code := p.wait(t); code != exit.OK || p.stderr.Len() != 0 {
			t.Errorf("exit code %d, standard error %q", code, &p.stderr)
		}
		_ = conn.Close()
		if _, err := os.Stat(filepath.Join(dir, "chronik.pid")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("process file not removed: %v", err)
		}
	}
}

func TestPortInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	p := startProcess(t, "--data", t.TempDir(), "--kafka", l.Addr().String())
	code := p.wait(t)
	if code != exit.Failure || !strings.Contains(p.stderr.String(), l.Addr().String()) || !strings.Contains(p.stderr.String(), "--kafka") {
		t.Errorf("exit code %d, %s", code, &p.stderr)
	}
}

// waiting starts a node and a consumer with a fetch that waits for data, and returns after the
// given time.
func waiting(t *testing.T, settle time.Duration, args ...string) *process {
	t.Helper()
	p := startProcess(t, append(args, "--data", t.TempDir())...)
	line, err := p.stdout.ReadString('\n')
	m := firstLine.FindStringSubmatch(line)
	if err != nil || m == nil {
		t.Fatalf("first line %q, %v\n%s", line, err, &p.stderr)
	}
	c, err := kgo.NewClient(kgo.SeedBrokers(m[1]), kgo.AllowAutoTopicCreation(), kgo.ConsumeTopics("quiet"), kgo.FetchMaxWait(50*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	if err := c.ProduceSync(testkit.Context(t, time.Minute), &kgo.Record{Topic: "quiet"}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	go func() {
		for c.PollFetches(t.Context()).Err0() == nil && t.Context().Err() == nil {
		}
	}()
	time.Sleep(settle)
	return p
}

func TestStopDoesNotWaitForFetches(t *testing.T) {
	p := waiting(t, 200*time.Millisecond) // if the fetch does not wait yet, the test is easier
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code := p.wait(t); code != exit.OK { // within 30 s; the fetch waits for 50 s
		t.Errorf("exit code %d\n%s", code, &p.stderr)
	}
}

// On a busy machine signals and the fetch may be late: retry with more time.
var patience = []time.Duration{200 * time.Millisecond, time.Second, 5 * time.Second}

// timeout(1) sends a signal both to the process and to its group.
func TestRepeatedSignal(t *testing.T) {
	var p *process
	for _, settle := range patience {
		p = waiting(t, settle)
		for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} { // a pending signal is not queued again
			if err := p.cmd.Process.Signal(s); err != nil {
				t.Fatal(err)
			}
		}
		if p.wait(t) == exit.OK {
			return
		}
	}
	t.Errorf("the last exit code was %d\n%s", p.cmd.ProcessState.ExitCode(), &p.stderr)
}

// signalUntilEnd repeats a signal, and returns the exit code.
func (p *process) signalUntilEnd(t *testing.T, s syscall.Signal) int {
	ended := make(chan struct{})
	var sender sync.WaitGroup
	defer sender.Wait()
	defer close(ended)
	sender.Go(func() {
		for {
			_ = p.cmd.Process.Signal(s)
			select {
			case <-ended:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	return p.wait(t)
}

func TestSupervisedNodeStopsCleanly(t *testing.T) {
	p := waiting(t, patience[0], "--supervised")
	if code := p.signalUntilEnd(t, syscall.SIGTERM); code != exit.OK {
		t.Errorf("exit code %d\n%s", code, &p.stderr)
	}
}

func TestSecondSignal(t *testing.T) {
	var p *process
	for _, settle := range patience {
		p = waiting(t, settle)
		if p.signalUntilEnd(t, syscall.SIGINT) == exit.Cut && strings.Contains(p.stderr.String(), "second signal") {
			return
		}
	}
	t.Errorf("the last exit code was %d\n%s", p.cmd.ProcessState.ExitCode(), &p.stderr)
}

// stop ends a node, and returns the rest of its output.
func (p *process) stop(t *testing.T) string {
	t.Helper()
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	rest, err := io.ReadAll(p.stdout)
	if code := p.wait(t); code != exit.OK || err != nil {
		t.Errorf("exit code %d, %v: %s", code, err, &p.stderr)
	}
	return string(rest)
}

// startServing starts the process of a node, and returns the address of its listener and its first
// line.
func startServing(t *testing.T, args ...string) (p *process, addr, line string) {
	t.Helper()
	p = startProcess(t, args...)
	line, err := p.stdout.ReadString('\n')
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, &p.stderr)
	}
	return p, loopbackAddress.FindString(line), line
}

// onRealSockets lets a test start nodes and servers in this process that other processes can reach.
func onRealSockets(t *testing.T) testing.TB {
	return clitest.With(t, sandbox.Sandbox{Listen: net.Listen, FS: vfs.OS{}})
}
