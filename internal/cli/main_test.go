package cli

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
)

// TestMain runs the command line if the tests started this binary as chronik.
func TestMain(m *testing.M) {
	if os.Getenv("CHRONIK_TEST_MAIN") == "1" {
		os.Exit(Main(os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
	}
	testkit.ForFakeTime()
	os.Exit(m.Run())
}

// run runs a command line, in the test's sandbox if it has one.
func run(t testing.TB, args ...string) (code int, stdout, stderr string) {
	return runWith(t, "", args...)
}

func runWith(t testing.TB, stdin string, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = execute(t.Context(), args, strings.NewReader(stdin), &out, &errs)
	return code, out.String(), errs.String()
}

// newClient returns a Kafka client in the test's sandbox.
func newClient(t testing.TB, opts ...kgo.Opt) (*kgo.Client, error) {
	if dial := clitest.Sandbox(t).Dial; dial != nil {
		opts = append(opts, kgo.Dialer(dial))
	}
	return kgo.NewClient(opts...)
}

// deadAddress is an address at which nothing listens in a bubble.
const deadAddress = "127.0.0.1:1"

// running is `chronik start` in the test's sandbox.
type running struct {
	stdout    *bufio.Reader
	stderr    lockedBuffer
	interrupt func() // acts as SIGTERM
	ended     chan struct{}
	code      int
}

// startNode runs `chronik start` on free ports, at most until the end of the test.
func startNode(t testing.TB, args ...string) *running {
	t.Helper()
	clitest.Sandbox(t) // without one, the node would take over the process
	args = append([]string{"start", "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"}, args...)
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context())) // the node outlives the test's clients
	out := &pipe{chunks: make(chan []byte, 100)}
	p := &running{stdout: bufio.NewReader(out), interrupt: cancel, ended: make(chan struct{})}
	go func() {
		defer close(p.ended)
		defer close(out.chunks)
		p.code = execute(ctx, args, strings.NewReader(""), out, &p.stderr)
	}()
	t.Cleanup(func() {
		p.interrupt()
		if p.wait(); t.Failed() {
			t.Logf("chronik %s:\n%s", strings.Join(args, " "), &p.stderr)
		}
	})
	return p
}

var (
	firstLine = regexp.MustCompile(`^chronik \S+ serves Kafka on (127\.0\.0\.1:\d+) \(HTTP (127\.0\.0\.1:\d+), data (.*)\)\n$`)

	loopbackAddress = regexp.MustCompile(`127\.0\.0\.1:\d+`)
)

// ready waits until a node without TLS and SASL serves, and returns its Kafka address.
func (p *running) ready(t testing.TB) string {
	t.Helper()
	line, err := p.stdout.ReadString('\n')
	m := firstLine.FindStringSubmatch(line)
	if err != nil || m == nil {
		t.Fatalf("first line %q, %v", line, err)
	}
	return m[1]
}

// wait waits for the end of the node and returns the exit code.
func (p *running) wait() int {
	<-p.ended
	return p.code
}

// stop ends the node, and returns the rest of its output.
func (p *running) stop(t testing.TB) string {
	t.Helper()
	p.interrupt()
	rest, err := io.ReadAll(p.stdout)
	if code := p.wait(); code != exit.OK || err != nil {
		t.Errorf("exit code %d, %v", code, err)
	}
	return string(rest)
}

// node starts a node and returns its address, its data directory and a function that stops it.
func node(t testing.TB) (addr, dir string, stop func()) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	p := startNode(t, "--data", dir)
	return p.ready(t), dir, func() { p.stop(t) }
}

// startWithBucket starts a new node whose bucket is a directory, and returns its Kafka address.
func startWithBucket(t testing.TB, bucket string, args ...string) (*running, string) {
	t.Helper()
	p := startNode(t, append([]string{"--data", t.TempDir(), "--set", "bucket=file://" + bucket}, args...)...)
	return p, p.ready(t)
}

// startUntilHints starts a node, and returns the address of its listener and its first line.
func startUntilHints(t testing.TB, args ...string) (p *running, addr, line string) {
	t.Helper()
	p = startNode(t, args...)
	line, err := p.stdout.ReadString('\n')
	if err != nil {
		t.Fatalf("%v: %v", args, err)
	}
	return p, loopbackAddress.FindString(line), line
}

// startSecure starts a node with --secure and returns the address of its listener.
func startSecure(t testing.TB, dir string) (*running, string) {
	t.Helper()
	p, addr, line := startUntilHints(t, "--secure", "--data", dir, "--set", "audit.log="+filepath.Join(filepath.Dir(dir), "audit.log"))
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

// lockedBuffer is a buffer for concurrent use.
type lockedBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *lockedBuffer) Write(text []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(text)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
