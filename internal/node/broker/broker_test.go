//go:build integration

package broker

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
	"chronik/test/cert"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// lines collects log lines.
type lines struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

type testNode struct {
	*Broker
	log   *lines
	fatal chan error
	// document validates the requests of httpRequest unless it is nil.
	document *httpDocument
}

func load(t *testing.T, dir string, set ...string) *config.Config {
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

func newNode(cfg *config.Config, fs vfs.FS) *testNode {
	n := &testNode{log: &lines{}, fatal: make(chan error, 1)}
	n.Broker = New(cfg, Deps{FS: fs, Clock: clock.System{}, Logger: slog.New(slog.NewTextHandler(n.log, nil)), Version: "test",
		MirrorPoll: brisk, Fatal: func(err error) { n.fatal <- err }})
	return n
}

func startNode(t *testing.T, cfg *config.Config, fs vfs.FS) *testNode {
	t.Helper()
	n := newNode(cfg, fs)
	if err := n.Start(t.Context()); err != nil {
		t.Fatalf("start: %v\n%s", err, n.log)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log:\n%s", n.log)
		}
	})
	return n
}

func (n *testNode) stop(t *testing.T) {
	t.Helper()
	ctx := testkit.Context(t, time.Minute)
	if err := n.Close(ctx); err != nil {
		t.Errorf("close: %v\n%s", err, n.log)
	}
}

// client returns a client that does not compress, because how much segments contain would depend on
// the sizes of its batches.
func (n *testNode) client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	addrs, _ := n.Serves()
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(addrs...), kgo.AllowAutoTopicCreation(), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RetryTimeout(2 * time.Minute), kgo.RecordDeliveryTimeout(5 * time.Minute)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// get requests a path of the HTTP server.
func (n *testNode) get(t *testing.T, path string) (code int, body string) {
	t.Helper()
	_, addr := n.Serves()
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get("http://" + addr + path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

func produce(t *testing.T, n *testNode, topic string, from, to int) {
	t.Helper()
	c := n.client(t, kgo.DefaultProduceTopic(topic))
	defer c.Close()
	for i := from; i < to; i++ {
		c.Produce(testkit.Context(t, time.Minute), &kgo.Record{Value: fmt.Appendf(nil, "record %d", i)}, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("produce %d: %v", i, err)
			}
		})
	}
	if err := c.Flush(testkit.Context(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
}

// consume reads count records and checks that they are "record 0", "record 1", ...
func consume(t *testing.T, n *testNode, count int, opts ...kgo.Opt) {
	t.Helper()
	c := n.client(t, append(opts, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(100*time.Millisecond))...)
	defer c.Close()
	ctx := testkit.Context(t, time.Minute)
	for next := 0; next < count; {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			t.Fatalf("after %d records: %v", next, err)
		}
		for _, e := range fetches.Errors() {
			t.Fatalf("after %d records: %v", next, e.Err)
		}
		for _, r := range fetches.Records() {
			if want := fmt.Sprintf("record %d", next); string(r.Value) != want || r.Offset != int64(next) {
				t.Fatalf("offset %d: %q, want %q", r.Offset, r.Value, want)
			}
			next++
		}
	}
}

func TestProduceConsumeRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cfg := load(t, dir, "offsets.topic.num.partitions=3")
	n := startNode(t, cfg, vfs.OS{})
	if pid, err := os.ReadFile(filepath.Join(dir, "chronik.pid")); err != nil || string(pid) != fmt.Sprintf("%d\n", os.Getpid()) {
		t.Errorf("process file: %q, %v", pid, err)
	}
	produce(t, n, "events", 0, 500)
	consume(t, n, 500, kgo.ConsumeTopics("events"))
	consume(t, n, 500, kgo.ConsumeTopics("events"), kgo.ConsumerGroup("g"))
	id := n.Image().ClusterID()
	n.stop(t)
	if _, err := os.Stat(filepath.Join(dir, "chronik.pid")); !os.IsNotExist(err) {
		t.Errorf("process file after the stop: %v", err)
	}

	n = startNode(t, cfg, vfs.OS{})
	defer n.stop(t)
	if n.Image().ClusterID() != id || id == "" {
		t.Errorf("cluster ID %q, was %q", n.Image().ClusterID(), id)
	}
	produce(t, n, "events", 500, 600)
	consume(t, n, 600, kgo.ConsumeTopics("events"))
	if text := n.log.String(); text != "" && strings.Contains(text, "ERROR") {
		t.Errorf("log:\n%s", text)
	}
}

func TestHTTP(t *testing.T) {
	t.Parallel()
	n := startNode(t, load(t, t.TempDir()), vfs.OS{})
	produce(t, n, "events", 0, 10)
	for _, path := range []string{"/healthz", "/readyz"} {
		if code, body := n.get(t, path); code != 200 {
			t.Errorf("%s: %d %s", path, code, body)
		}
	}
	// A request is counted shortly after the client has received the response.
	for limit := testkit.NewLimit(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		_, body := n.get(t, "/metrics")
		missing := ""
		for _, want := range []string{"chronik_serving 1", `chronik_requests_total{api="Produce",key="0"}`, "chronik_wal_commits_total", "chronik_topics 1",
			"chronik_replicas_led 1", "chronik_produce_expired_records_total 0", `chronik_info{version="test"} 1`} {
			if !strings.Contains(body, want) {
				missing = want
			}
		}
		if missing == "" {
			break
		}
		if limit.Over() {
			t.Fatalf("metrics lack %s:\n%s", missing, body)
		}
	}
	n.stop(t)
}

func TestStartErrors(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, load(t, dir), vfs.OS{})
	defer n.stop(t)
	addrs, httpAddr := n.Serves()
	for _, tc := range []struct {
		what string
		set  []string
		dir  string
		want []string
	}{
		{"Kafka port in use", []string{"kafka=" + addrs[0]}, t.TempDir(), []string{addrs[0], "address already in use", "--kafka"}},
		{"HTTP port in use", []string{"http=" + httpAddr}, t.TempDir(), []string{httpAddr, "address already in use", "--http"}},
		{"same start twice", []string{"kafka=" + addrs[0]}, dir,
			[]string{"address already in use", "already running", dir, fmt.Sprintf("Process %d", os.Getpid())}},
		{"data directory in use", nil, dir, []string{dir, fmt.Sprintf("process %d", os.Getpid()), "--data"}},
	} {
		err := newNode(load(t, tc.dir, tc.set...), vfs.OS{}).Start(t.Context())
		if err == nil {
			t.Errorf("%s: started", tc.what)
			continue
		}
		for _, want := range tc.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: error %q lacks %q", tc.what, err, want)
			}
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "chronik.pid")); err != nil {
		t.Errorf("the failed start removed the process file of the running node: %v", err)
	}
	produce(t, n, "still-works", 0, 10)
}

func TestChangedNodeID(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, load(t, dir), vfs.OS{})
	n.stop(t)
	err := newNode(load(t, dir, "node.id=2"), vfs.OS{}).Start(t.Context())
	if err == nil || !strings.Contains(err.Error(), "node.id") {
		t.Errorf("start with another node.id: %v", err)
	}
}

// Dynamic configuration applies from the next request on and survives a restart.
func TestDynamicConfiguration(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir())
	n := startNode(t, cfg, vfs.OS{})
	produce(t, n, "events", 0, 1)
	alter := func(set func(a *kadm.Client) (kadm.AlterConfigsResponses, error)) {
		t.Helper()
		c := n.client(t)
		defer c.Close()
		resps, err := set(kadm.NewClient(c))
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range resps {
			if r.Err != nil {
				t.Fatalf("%s: %v", r.ErrMessage, r.Err)
			}
		}
	}
	produceLarge := func() error {
		c := n.client(t, kgo.DefaultProduceTopic("events"), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.DisableIdempotentWrite())
		defer c.Close()
		return c.ProduceSync(testkit.Context(t, time.Minute), &kgo.Record{Value: make([]byte, 5000)}).FirstErr()
	}
	if err := produceLarge(); err != nil {
		t.Fatal(err)
	}
	alter(func(a *kadm.Client) (kadm.AlterConfigsResponses, error) {
		return a.AlterBrokerConfigs(testkit.Context(t, time.Minute), []kadm.AlterConfig{{Name: "message.max.bytes", Value: kadm.StringPtr("3000")}})
	})
	if err := produceLarge(); !errors.Is(err, kerr.MessageTooLarge) {
		t.Errorf("after lowering message.max.bytes: %v", err)
	}
	n.stop(t)
	n = startNode(t, cfg, vfs.OS{})
	defer func() { n.stop(t) }()
	if err := produceLarge(); !errors.Is(err, kerr.MessageTooLarge) {
		t.Errorf("after a restart: %v", err)
	}
	alter(func(a *kadm.Client) (kadm.AlterConfigsResponses, error) {
		return a.AlterTopicConfigs(testkit.Context(t, time.Minute), []kadm.AlterConfig{{Name: "max.message.bytes", Value: kadm.StringPtr("9000")}}, "events")
	})
	if err := produceLarge(); err != nil {
		t.Errorf("after raising max.message.bytes of the topic: %v", err)
	}
}

func TestConnectionLimitChangesAtRunTime(t *testing.T) {
	t.Parallel()
	n := startNode(t, load(t, t.TempDir()), vfs.OS{})
	defer n.stop(t)
	ctx := testkit.Context(t, time.Minute)
	c := n.client(t)
	defer c.Close()
	resps, err := kadm.NewClient(c).AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "max.connections", Value: new("1")}})
	if err != nil || resps[0].Err != nil {
		t.Fatal(err, resps)
	}
	testkit.Eventually(t, "another client is refused", func() bool {
		other := n.client(t)
		defer other.Close()
		return other.Ping(ctx) != nil && ctx.Err() == nil
	})
}

// The configuration has the port that the node chose for HTTP, by which commands find it.
func TestChosenPortIsDescribed(t *testing.T) {
	t.Parallel()
	n := startNode(t, load(t, t.TempDir()), vfs.OS{})
	defer n.stop(t)
	c := n.client(t)
	defer c.Close()
	configs, err := kadm.NewClient(c).DescribeBrokerConfigs(testkit.Context(t, time.Minute), 1)
	if err != nil {
		t.Fatal(err)
	}
	resource, err := configs.On("1", nil)
	if err != nil || resource.Err != nil {
		t.Fatal(err, resource.Err)
	}
	var got string
	for _, entry := range resource.Configs {
		if entry.Key == "http" {
			got = entry.MaybeValue()
		}
	}
	if _, want := n.Serves(); got != want {
		t.Errorf("the configuration has http=%s, the node listens on %s", got, want)
	}
}

func TestUnreachableAdvertisedAddress(t *testing.T) {
	t.Parallel()
	log := &lines{}
	tried := make(chan string, 2)
	b := New(load(t, t.TempDir(), "advertise=nowhere.example"), Deps{FS: vfs.OS{}, Clock: clock.System{}, Version: "test",
		Logger: slog.New(slog.NewTextHandler(log, nil)),
		Dial: func(_ context.Context, _, addr string) (net.Conn, error) {
			tried <- addr
			return nil, errors.New("no such host")
		}})
	if err := b.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	addrs, _ := b.Serves()
	_, port, _ := net.SplitHostPort(addrs[0])
	if addr := <-tried; addr != "nowhere.example:"+port {
		t.Errorf("connected to %s, want the advertised address", addr)
	}
	testkit.Eventually(t, "the log has a warning", func() bool { // a node that stops does not warn
		return strings.Contains(log.String(), "nowhere.example:"+port) && strings.Contains(log.String(), "--advertise")
	})
	if err := b.Close(testkit.Context(t, time.Minute)); err != nil {
		t.Error(err)
	}
}

// A failed sync stops the node, and the record is not acknowledged.
func TestSyncErrorIsFatal(t *testing.T) {
	t.Parallel()
	disk := vfstest.NewFault(vfs.OS{}, clock.System{})
	dir := t.TempDir()
	n := startNode(t, load(t, dir), disk)
	produce(t, n, "events", 0, 10)
	disk.Add(vfstest.Rule{Path: dir + "/wal/", Op: vfstest.OpSync, Err: syscall.EIO})
	c := n.client(t, kgo.DefaultProduceTopic("events"))
	acked := make(chan error, 1)
	c.Produce(testkit.Context(t, time.Minute), &kgo.Record{Value: []byte("lost")}, func(_ *kgo.Record, err error) { acked <- err })
	select {
	case err := <-n.fatal:
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("Fatal was called with %v, want EIO", err)
		}
	case <-testkit.Context(t, time.Minute).Done():
		t.Fatal("Fatal was not called")
	}
	if n.Ready() == nil {
		t.Error("the node is still ready")
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_ = n.Close(ctx)
	c.Close()
	if err := <-acked; err == nil {
		t.Error("a record was acknowledged although its sync failed")
	}
}

// Each listener advertises its own address, so that a TLS client stays on the TLS listener.
func TestAddressesByListener(t *testing.T) {
	t.Parallel()
	certFile, keyFile, pool := cert.Write(t, t.TempDir(), "chronik test", 1)
	n := startNode(t, load(t, t.TempDir(), "kafka=127.0.0.1:0,tls://127.0.0.1:0", "tls.cert="+certFile, "tls.key="+keyFile), vfs.OS{})
	defer n.stop(t)
	addrs, _ := n.Serves()
	plain, secure := addrs[0], strings.TrimPrefix(addrs[1], "tls://")
	produce(t, n, "events", 0, 50)
	for addr, opts := range map[string][]kgo.Opt{plain: nil, secure: {kgo.DialTLSConfig(&tls.Config{RootCAs: pool})}} {
		opts = append(opts, kgo.SeedBrokers(addr), kgo.ConsumeTopics("events"))
		consume(t, n, 50, opts...)
		c := n.client(t, opts...)
		brokers, err := kadm.NewClient(c).ListBrokers(testkit.Context(t, time.Minute))
		c.Close()
		if err != nil || len(brokers) != 1 || fmt.Sprintf("%s:%d", brokers[0].Host, brokers[0].Port) != addr {
			t.Errorf("on %s: brokers %v, %v", addr, brokers, err)
		}
	}
}
