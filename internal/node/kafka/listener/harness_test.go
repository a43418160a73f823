package listener

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"chronik/internal/base/clock"
	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fake handles all APIs with one function.
type fake func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply

func (f fake) Lookup(key int16) (int16, int16, bool) {
	if key == 1 {
		return 4, 18, true // as in kafkaapi.Table
	}
	return wire.Versions(key)
}

func (f fake) Dispatch(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply { return f(ctx, r) }

// empty returns an empty response at once.
func empty(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
	m := r.Body.ResponseKind()
	return func(context.Context) kafkaapi.Response { return kafkaapi.Response{Message: m} }
}

// testOptions returns the options of a server on 127.0.0.1 with the default configuration.
func testOptions(f fake) Options {
	return Options{
		Listeners: []ListenerOptions{local}, Handlers: f, Clock: clock.System{}, Logger: slog.New(slog.DiscardHandler), ConnectionLimits: limitTo(10_000),
		Limits: Limits{RequestBytes: 100 << 20, PreAuthRequestBytes: 64 << 10, RequestsInFlightBytes: 128 << 20, DecodedInFlightBytes: 64 << 20, ResponsesInFlightBytes: 128 << 20,
			QueuedReplies: 64, Idle: 10 * time.Minute, Handshake: 10 * time.Second},
	}
}

// local is a listener without TLS and SASL.
var local = ListenerOptions{Name: "127.0.0.1:0", Address: "127.0.0.1:0"}

func limitTo(connections int) func() ConnectionLimits {
	return func() ConnectionLimits { return ConnectionLimits{Total: connections, PerIP: connections} }
}

// network connects servers and clients on 127.0.0.1.
type network struct {
	listen func(network, address string) (net.Listener, error)
	dial   func(ctx context.Context, network, address string) (net.Conn, error)
	// overflow is more bytes than a connection takes while its client does not read.
	overflow int
}

func simulated() network {
	p := simnet.Loopback()
	return network{p.Listen, p.Dial, 1 << 20}
}

// sockets is the machine's network; nil without the build tag integration.
var sockets *network

// onEachNetwork runs a test on fake time and, with the tag integration, also on sockets. Only there
// does the server read ahead, use sendfile, and respond without a write loop.
func onEachNetwork(t *testing.T, test func(*testing.T, network)) {
	t.Run("simulated", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, simulated()) })
	})
	if sockets != nil {
		t.Run("sockets", func(t *testing.T) { test(t, *sockets) })
	}
}

// server is a Server that runs.
type server struct {
	*Server
	network network
	stop    func()
}

// start starts a server on a simulated network of its own.
func start(t testing.TB, f fake, change func(*Options)) *server {
	t.Helper()
	return simulated().start(t, f, change)
}

// start starts a server that is closed after the test.
func (nw network) start(t testing.TB, f fake, change func(*Options)) *server {
	t.Helper()
	opts := testOptions(f)
	opts.Listen = nw.listen
	if change != nil {
		change(&opts)
	}
	s, err := New(opts)
	if err != nil {
		t.Fatal(err)
	}
	stop := testkit.Run(t, s.Run)
	if clock, ok := opts.Clock.(*manualClock); ok {
		testkit.Eventually(t, "the sweeper runs", clock.ticks)
	}
	return &server{s, nw, stop}
}

// connect opens a connection to one of the server's listeners.
func (s *server) connect(listener int) (net.Conn, error) {
	return s.network.dial(context.Background(), "tcp", s.Addrs()[listener].String())
}

// client is a connection to a server.
type client struct {
	t testing.TB
	net.Conn
	r *bufio.Reader
}

func dial(t testing.TB, s *server) *client {
	t.Helper()
	conn, err := s.connect(0)
	if err != nil {
		t.Fatal(err)
	}
	return newClient(t, conn)
}

func newClient(t testing.TB, conn net.Conn) *client {
	_ = conn.SetDeadline(time.Now().Add(10 * time.Minute))
	t.Cleanup(func() { _ = conn.Close() })
	return &client{t: t, Conn: conn, r: bufio.NewReader(conn)}
}

var formatter = kmsg.NewRequestFormatter(kmsg.FormatterClientID("test"))

func (c *client) send(id int32, r kmsg.Request) {
	c.t.Helper()
	if _, err := c.Write(formatter.AppendRequest(nil, r, id)); err != nil {
		c.t.Fatal(err)
	}
}

// receive reads one response and returns its correlation ID and what follows.
func (c *client) receive() (int32, []byte) {
	c.t.Helper()
	id, body, err := c.tryReceive()
	if err != nil {
		c.t.Fatalf("no response: %v", err)
	}
	return id, body
}

func (c *client) tryReceive() (int32, []byte, error) {
	var h [8]byte
	if _, err := io.ReadFull(c.r, h[:]); err != nil {
		return 0, nil, err
	}
	body := make([]byte, int(binary.BigEndian.Uint32(h[:]))-4)
	_, err := io.ReadFull(c.r, body)
	return int32(binary.BigEndian.Uint32(h[4:])), body, err
}

// ask sends a request and decodes the response.
func (c *client) ask(id int32, r kmsg.Request) kmsg.Response {
	c.t.Helper()
	c.send(id, r)
	got, body := c.receive()
	if got != id {
		c.t.Fatalf("response to request %d, want %d", got, id)
	}
	return decode(c.t, r, body)
}

func decode(t testing.TB, r kmsg.Request, body []byte) kmsg.Response {
	t.Helper()
	m := r.ResponseKind()
	m.SetVersion(r.GetVersion())
	if r.IsFlexible() && r.Key() != apiVersionsKey {
		if len(body) == 0 || body[0] != 0 {
			t.Fatalf("no tag section in the response header: %x", body)
		}
		body = body[1:]
	}
	if err := m.ReadFrom(body); err != nil {
		t.Fatalf("%T version %d: %v: %x", m, m.GetVersion(), err, body)
	}
	return m
}

// closed waits until the server has closed the connection.
func (c *client) closed() {
	c.t.Helper()
	if n, err := io.Copy(io.Discard, c.r); err != nil && isTimeout(err) {
		c.t.Fatalf("the connection is still open (%d bytes received)", n)
	}
}

func isTimeout(err error) bool {
	e, ok := err.(net.Error)
	return ok && e.Timeout()
}

func heartbeat(group string) *kmsg.HeartbeatRequest {
	r := kmsg.NewPtrHeartbeatRequest()
	r.Group = group
	r.SetVersion(4)
	return r
}

func minimalFetch() *kmsg.FetchRequest {
	r := kmsg.NewPtrFetchRequest()
	r.SetVersion(4)
	return r
}

func produce(version int16, topic string, records []byte) *kmsg.ProduceRequest {
	r := kmsg.NewPtrProduceRequest()
	r.SetVersion(version)
	r.Acks = -1
	rt, rp := kmsg.NewProduceRequestTopic(), kmsg.NewProduceRequestTopicPartition()
	rt.Topic, rp.Records = topic, records
	rt.Partitions = append(rt.Partitions, rp)
	r.Topics = append(r.Topics, rt)
	return r
}

// manualClock is a clock that only Advance moves. It waits for the receivers of ticks, so that they
// miss none.
type manualClock struct {
	mu     sync.Mutex
	now    time.Time
	timers map[*manualTimer]struct{}
}

type manualTimer struct {
	clock   *manualClock
	at      time.Time
	every   time.Duration
	c       chan time.Time
	f       func()
	stopped chan struct{}
}

func newManualClock() *manualClock {
	return &manualClock{now: time.Now(), timers: map[*manualTimer]struct{}{}}
}

func (m *manualClock) add(d, every time.Duration, f func()) *manualTimer {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := &manualTimer{clock: m, at: m.now.Add(d), every: every, c: make(chan time.Time, 1), f: f, stopped: make(chan struct{})}
	if every > 0 {
		t.c = make(chan time.Time)
	}
	m.timers[t] = struct{}{}
	return t
}

// ticks reports whether there is a ticker.
func (m *manualClock) ticks() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for t := range m.timers {
		if t.every > 0 {
			return true
		}
	}
	return false
}

func (m *manualClock) Now() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.now
}
func (m *manualClock) AfterFunc(d time.Duration, f func()) clock.Timer { return m.add(d, 0, f) }
func (m *manualClock) NewTimer(d time.Duration) clock.Timer            { return m.add(d, 0, nil) }
func (m *manualClock) NewTicker(d time.Duration) clock.Ticker          { return ticker{m.add(d, d, nil)} }

// Advance moves the clock by d and fires expired timers.
func (m *manualClock) Advance(d time.Duration) {
	m.mu.Lock()
	m.now = m.now.Add(d)
	now := m.now
	var tickers []*manualTimer
	for t := range m.timers {
		switch {
		case t.at.After(now):
		case t.every > 0:
			t.at = now.Add(t.every)
			tickers = append(tickers, t)
		case t.f != nil:
			delete(m.timers, t)
			go t.f()
		default:
			delete(m.timers, t)
			t.c <- now
		}
	}
	m.mu.Unlock()
	for _, t := range tickers {
		select {
		case t.c <- now:
		case <-t.stopped:
		}
	}
}

func (t *manualTimer) C() <-chan time.Time { return t.c }
func (t *manualTimer) Stop() bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	_, ok := t.clock.timers[t]
	delete(t.clock.timers, t)
	if ok {
		close(t.stopped)
	}
	return ok
}
func (t *manualTimer) Reset(time.Duration) bool { panic("not used here") }

type ticker struct{ *manualTimer }

func (t ticker) Stop() { t.manualTimer.Stop() }

// pass advances the clock by sweepInterval until a condition holds.
func (m *manualClock) pass(t testing.TB, what string, ok func() bool) {
	t.Helper()
	testkit.Eventually(t, what, func() bool {
		m.Advance(sweepInterval)
		time.Sleep(time.Millisecond)
		return ok()
	})
}
