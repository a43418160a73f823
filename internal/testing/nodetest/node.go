package nodetest

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/broker"
	"chronik/internal/testing/testkit"
)

// Lines collects log lines.
type Lines struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

// Write adds lines.
func (l *Lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

// String returns all lines so far.
func (l *Lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// Node is a node in this process.
type Node struct {
	*broker.Broker // nil until the start
	broker.Parts

	ID     kafka.BrokerID
	Config *config.Config
	Deps   broker.Deps // may be changed before the start
	Log    *Lines
	Fatal  chan error // gets the argument of Deps.Fatal
	// Check sees each exchange of [Node.Request] unless it is nil.
	Check func(t *testing.T, req *http.Request, body string, resp *http.Response, answer []byte)

	t      *testing.T
	closed atomic.Bool
}

// Load returns the configuration of a node that chooses its ports. set has keys as KEY=VALUE.
func Load(t *testing.T, dir string, set ...string) *config.Config {
	t.Helper()
	cfg, err := config.Load(config.Sources{Set: append([]string{"data=" + dir, "kafka=127.0.0.1:0", "http=127.0.0.1:0"}, set...)})
	if err != nil {
		t.Fatal(err)
	}
	for _, interval := range []*time.Duration{&cfg.BackupInterval, &cfg.RegionPublishInterval} {
		if *interval == time.Second { // the shortest that users can set
			*interval = brisk
		}
	}
	return cfg
}

// brisk replaces intervals that tests would only wait for.
const brisk = 100 * time.Millisecond

// NewNode returns a node that is not started.
func NewNode(t *testing.T, cfg *config.Config, fs vfs.FS) *Node {
	n := &Node{ID: kafka.BrokerID(cfg.NodeID), Config: cfg, Log: &Lines{}, Fatal: make(chan error, 1), t: t}
	n.Deps = broker.Deps{
		FS: fs, Clock: clock.System{}, Listen: Listen(t), Dial: Dial(t), Logger: slog.New(slog.NewTextHandler(n.Log, nil)),
		Version: "test", MirrorPoll: brisk, Fatal: func(err error) { n.Fatal <- err },
	}
	return n
}

// Start starts the node. The end of the test stops it, and shows its log if the test has failed.
func (n *Node) Start(ctx context.Context) error {
	n.Broker = broker.New(n.Config, n.Deps)
	if err := n.Broker.Start(ctx); err != nil {
		return err
	}
	n.Parts = n.Broker.Parts()
	n.t.Cleanup(func() {
		if n.t.Failed() {
			n.t.Logf("log of node %d in %s:\n%s", n.ID, n.Config.DataDir, n.Log)
		}
		n.Stop(n.t)
	})
	return nil
}

// StartNode starts a node with a configuration and a file system.
func StartNode(t *testing.T, cfg *config.Config, fs vfs.FS) *Node {
	t.Helper()
	n := NewNode(t, cfg, fs)
	if err := n.Start(t.Context()); err != nil {
		t.Fatalf("start: %v\n%s", err, n.Log)
	}
	return n
}

// Start starts a node in a new directory of the [Disk].
func Start(t *testing.T, set ...string) *Node {
	t.Helper()
	return StartNode(t, Load(t, Dir(t), set...), Disk(t))
}

// Close closes the node, unless it was called before.
func (n *Node) Close(ctx context.Context) error {
	if n.closed.Swap(true) {
		return nil
	}
	return n.Broker.Close(ctx)
}

// Stop is a Close that must succeed.
func (n *Node) Stop(t *testing.T) {
	t.Helper()
	if err := n.Close(testkit.Context(t, time.Minute)); err != nil {
		t.Errorf("stop of node %d: %v\n%s", n.ID, err, n.Log)
	}
}

// Partition returns the node's replica of the first partition of a topic.
func (n *Node) Partition(t *testing.T, topic string) *replica.Partition {
	t.Helper()
	p, err := n.Replicas.Partition(n.Image().Topic(topic).TopicPartition(0))
	if err != nil {
		t.Fatal(err)
	}
	return p
}
