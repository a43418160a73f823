package harness

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
)

// Node is `chronik start` in the test's sandbox.
type Node struct {
	Stdout    *bufio.Reader
	Stderr    testkit.Buffer
	Interrupt func() // acts as SIGTERM
	ended     chan struct{}
	code      int
}

// StartNode runs `chronik start` on free ports, at most until the end of the test.
func StartNode(t testing.TB, args ...string) *Node {
	t.Helper()
	clitest.Sandbox(t) // without one, the node would take over the process
	args = append([]string{"start", "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"}, args...)
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context())) // the node outlives the test's clients
	out := &pipe{chunks: make(chan []byte, 100)}
	p := &Node{Stdout: bufio.NewReader(out), Interrupt: cancel, ended: make(chan struct{})}
	go func() {
		defer close(p.ended)
		defer close(out.chunks)
		p.code = Execute(ctx, args, strings.NewReader(""), out, &p.Stderr)
	}()
	t.Cleanup(func() {
		p.Interrupt()
		if p.Wait(); t.Failed() {
			t.Logf("chronik %s:\n%s", strings.Join(args, " "), &p.Stderr)
		}
	})
	return p
}

var (
	// FirstLine matches the first line of `chronik start`: both addresses, and the data directory.
	FirstLine = regexp.MustCompile(`^chronik \S+ serves Kafka on (127\.0\.0\.1:\d+) \(HTTP (127\.0\.0\.1:\d+), data (.*)\)\n$`)

	// LoopbackAddress matches an address with a port.
	LoopbackAddress = regexp.MustCompile(`127\.0\.0\.1:\d+`)
)

// Ready waits until a node without TLS and SASL serves, and returns its Kafka address.
func (p *Node) Ready(t testing.TB) string {
	t.Helper()
	line, err := p.Stdout.ReadString('\n')
	m := FirstLine.FindStringSubmatch(line)
	if err != nil || m == nil {
		t.Fatalf("first line %q, %v", line, err)
	}
	return m[1]
}

// Wait waits for the end of the node and returns the exit code.
func (p *Node) Wait() int {
	<-p.ended
	return p.code
}

// Stop ends the node, and returns the rest of its output.
func (p *Node) Stop(t testing.TB) string {
	t.Helper()
	p.Interrupt()
	rest, err := io.ReadAll(p.Stdout)
	if code := p.Wait(); code != exit.OK || err != nil {
		t.Errorf("exit code %d, %v", code, err)
	}
	return string(rest)
}

// PlainNode starts a node and returns its address, its data directory and a function that stops it.
func PlainNode(t testing.TB) (addr, dir string, stop func()) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	p := StartNode(t, "--data", dir)
	return p.Ready(t), dir, func() { p.Stop(t) }
}

// StartWithBucket starts a new node whose bucket is a directory, and returns its Kafka address.
func StartWithBucket(t testing.TB, bucket string, args ...string) (*Node, string) {
	t.Helper()
	p := StartNode(t, append([]string{"--data", t.TempDir(), "--set", "bucket=file://" + bucket}, args...)...)
	return p, p.Ready(t)
}

// StartUntilHints starts a node, and returns the address of its listener and its first line.
func StartUntilHints(t testing.TB, args ...string) (p *Node, addr, line string) {
	t.Helper()
	p = StartNode(t, args...)
	line, err := p.Stdout.ReadString('\n')
	if err != nil {
		t.Fatalf("%v: %v", args, err)
	}
	return p, LoopbackAddress.FindString(line), line
}

// StartSecure starts a node with --secure and returns the address of its listener.
func StartSecure(t testing.TB, dir string) (*Node, string) {
	t.Helper()
	p, addr, line := StartUntilHints(t, "--secure", "--data", dir, "--set", "audit.log="+filepath.Join(filepath.Dir(dir), "audit.log"))
	if !strings.Contains(line, "sasl+tls://"+addr) {
		t.Fatalf("first line %q", line)
	}
	return p, addr
}

// pipe is like [io.Pipe], but a writer does not wait for the reader while chunks has room.
type pipe struct {
	chunks chan []byte
	rest   []byte
}

func (p *pipe) Write(b []byte) (int, error) {
	p.chunks <- bytes.Clone(b)
	return len(b), nil
}

func (p *pipe) Read(b []byte) (int, error) {
	for open := true; len(p.rest) == 0; {
		if p.rest, open = <-p.chunks; !open {
			return 0, io.EOF
		}
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}
