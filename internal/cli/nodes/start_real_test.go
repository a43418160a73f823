//go:build integration

package nodes

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

func TestStartAndStop(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for round := range 2 {
		p := harness.StartProcess(t, "--data", dir)
		line, err := p.Stdout.ReadString('\n')
		m := harness.FirstLine.FindStringSubmatch(line)
		if err != nil || m == nil || m[3] != dir {
			t.Fatalf("first line %q, %v\n%s", line, err, &p.Stderr)
		}
		if hint, err := p.Stdout.ReadString('\n'); err != nil || !strings.Contains(hint, "chronik produce greetings -b "+m[1]) {
			t.Errorf("second line %q, %v", hint, err)
		}
		if round == 0 {
			want := "The data directory " + dir + " is new. If you expected data there, stop the node"
			if line, err := p.Stdout.ReadString('\n'); err != nil || !strings.HasPrefix(line, want) {
				t.Errorf("third line %q, %v", line, err)
			}
		}
		if line, err := p.Stdout.ReadString('\n'); err != nil || line != "The console is at http://"+m[2]+"/console/\n" {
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

		other := harness.StartProcess(t, "--data", dir)
		if code := other.Wait(t); code != exit.Failure || !strings.Contains(other.Stderr.String(), "process "+strings.TrimSpace(string(pid))) {
			t.Errorf("a second node on the same directory: exit code %d, %s", code, &other.Stderr)
		}

		if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if code := p.Wait(t); code != exit.OK || p.Stderr.Len() != 0 {
			t.Errorf("exit code %d, standard error %q", code, &p.Stderr)
		}
		_ = conn.Close()
		if _, err := os.Stat(filepath.Join(dir, "chronik.pid")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("process file not removed: %v", err)
		}
	}
}

func TestHangupIsIgnored(t *testing.T) {
	p, addr, _ := harness.StartServing(t, "--data", t.TempDir())
	if err := p.Cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := harness.Run(t, "topic", "create", "t", "-b", addr); code != exit.OK {
		t.Errorf("after SIGHUP: exit code %d, %s", code, stderr)
	}
	p.Stop(t)
	if !strings.Contains(p.Stderr.String(), "SIGHUP is ignored") {
		t.Errorf("the log: %s", &p.Stderr)
	}
}

// The systemd unit restarts a node after this exit code, until the address is up.
func TestAddressIsNotUp(t *testing.T) {
	p := harness.StartProcess(t, "--data", t.TempDir(), "--kafka", "192.0.2.1:9092")
	if code := p.Wait(t); code != exit.Failure || !strings.Contains(p.Stderr.String(), "cannot assign requested address") {
		t.Errorf("exit code %d, %s", code, &p.Stderr)
	}
}

func TestPortInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	p := harness.StartProcess(t, "--data", t.TempDir(), "--kafka", l.Addr().String())
	code := p.Wait(t)
	if code != exit.Failure || !strings.Contains(p.Stderr.String(), l.Addr().String()) || !strings.Contains(p.Stderr.String(), "--kafka") {
		t.Errorf("exit code %d, %s", code, &p.Stderr)
	}
}

// waiting starts a node and a consumer with a fetch that waits for data, and returns after the
// given time.
func waiting(t *testing.T, settle time.Duration, args ...string) *harness.Process {
	t.Helper()
	p := harness.StartProcess(t, append(args, "--data", t.TempDir())...)
	line, err := p.Stdout.ReadString('\n')
	m := harness.FirstLine.FindStringSubmatch(line)
	if err != nil || m == nil {
		t.Fatalf("first line %q, %v\n%s", line, err, &p.Stderr)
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
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code := p.Wait(t); code != exit.OK { // within 30 s; the fetch waits for 50 s
		t.Errorf("exit code %d\n%s", code, &p.Stderr)
	}
}

// On a busy machine signals and the fetch may be late: retry with more time.
var patience = []time.Duration{200 * time.Millisecond, time.Second, 5 * time.Second}

// timeout(1) sends a signal both to the process and to its group.
func TestRepeatedSignal(t *testing.T) {
	var p *harness.Process
	for _, settle := range patience {
		p = waiting(t, settle)
		for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} { // a pending signal is not queued again
			if err := p.Cmd.Process.Signal(s); err != nil {
				t.Fatal(err)
			}
		}
		if p.Wait(t) == exit.OK {
			return
		}
	}
	t.Errorf("the last exit code was %d\n%s", p.Cmd.ProcessState.ExitCode(), &p.Stderr)
}

func TestSupervisedNodeStopsCleanly(t *testing.T) {
	p := waiting(t, patience[0], "--supervised")
	if code := p.SignalUntilEnd(t, syscall.SIGTERM); code != exit.OK {
		t.Errorf("exit code %d\n%s", code, &p.Stderr)
	}
}

func TestSecondSignal(t *testing.T) {
	var p *harness.Process
	for _, settle := range patience {
		p = waiting(t, settle)
		if p.SignalUntilEnd(t, syscall.SIGINT) == exit.Cut && strings.Contains(p.Stderr.String(), "second signal") {
			return
		}
	}
	t.Errorf("the last exit code was %d\n%s", p.Cmd.ProcessState.ExitCode(), &p.Stderr)
}
