//go:build integration

package listener

import (
	"context"
	"net"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
)

func init() { sockets = &network{net.Listen, new(net.Dialer).DialContext, 32 << 20} }

// memory returns the size of heap and stacks in use after a garbage collection, in bytes.
func memory() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapInuse + m.StackInuse)
}

// allocated returns the bytes allocated since the start of the process.
func allocated() int64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.TotalAlloc)
}

// allocatedBy returns the bytes that the process allocates during f. Each read of the server takes
// a buffer from a pool, which loses buffers in a collection, and at random under the race detector.
// So that chance adds nothing, the pool is filled first, and nothing is collected.
func allocatedBy(s *server, f func()) int64 {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	var spare [64]*wire.Buffer
	for i := range spare {
		spare[i] = s.frames.Get(16 << 10)
	}
	for _, b := range spare {
		s.frames.Free(b)
	}
	before := allocated()
	f()
	return allocated() - before
}

// compileSchemas does what the first request of each API does once in a process, with up to 35 KiB.
func compileSchemas() {
	limits := wire.DefaultGuardLimits()
	for key := range int16(kmsg.MaxKey + 1) {
		if low, high, ok := wire.Versions(key); ok {
			for version := low; version <= high; version++ {
				_, _ = wire.Check(key, version, nil, &limits)
			}
		}
	}
}

func TestInvalidCountsNeedNoMemory(t *testing.T) {
	compileSchemas()
	testInvalidCounts(t, *sockets, func(s *server, name string, refuse func()) {
		if got := allocatedBy(s, refuse); got > 64<<10 {
			t.Errorf("%s: %d bytes were allocated", name, got)
		}
	})
}

func TestAmplificationNeedsNoMemory(t *testing.T) {
	compileSchemas()
	s, frame := sockets.start(t, empty, nil), amplifyingFrame()
	c := dial(t, s)
	if got := allocatedBy(s, func() { c.refused(frame) }); got > int64(2*len(frame))+64<<10 {
		t.Errorf("%d bytes were allocated for a frame of %d bytes", got, len(frame))
	}
}

// The length prefix of a frame does not allocate memory for the frame.
func TestAnnouncedFramesNeedNoMemory(t *testing.T) {
	s := sockets.start(t, empty, nil)
	n := 2000
	if testing.Short() {
		n = 200
	}
	connect := func(b []byte) []net.Conn {
		var conns []net.Conn
		for range n {
			conn, err := net.Dial("tcp", s.Addrs()[0].String())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.Close() })
			if _, err := conn.Write(b); err != nil {
				t.Fatal(err)
			}
			conns = append(conns, conn)
		}
		want := s.Stats().ConnectionsAccepted + 0
		testkit.Eventually(t, "all are connected", func() bool { return s.Stats().ConnectionsAccepted >= want && s.Stats().ConnectionsOpen >= int64(n) })
		return conns
	}
	conns := connect(nil)
	testkit.Eventually(t, "all are connected", func() bool { return s.Stats().ConnectionsOpen == int64(n) })
	idle := memory()
	for _, c := range conns {
		if _, err := c.Write([]byte{6, 0x40, 0, 0}); err != nil { // 100 MiB
			t.Fatal(err)
		}
	}
	testkit.Eventually(t, "the lengths are read", func() bool { return s.Stats().BytesIn == int64(4*n) })
	if got := memory() - idle; got > 4<<20 {
		t.Errorf("%d announced frames use %d KiB", n, got>>10)
	}
	for _, c := range conns {
		if _, err := c.Write([]byte{0, 0, 0, 9, 0, 0, 0, 1}); err != nil { // the first bytes of the frame
			t.Fatal(err)
		}
	}
	testkit.Eventually(t, "the first bytes are read", func() bool { return s.Stats().BytesIn == int64(12*n) })
	if got := memory() - idle; got > int64(n)*1024+4<<20 {
		t.Errorf("%d started frames use %d KiB", n, got>>10)
	}
	dial(t, s).ask(1, produce(9, "t", make([]byte, 1<<20)))
}

// goroutinesIn returns the number of goroutines that run a function.
func goroutinesIn(function string) int {
	b := make([]byte, 4<<20)
	return strings.Count(string(b[:runtime.Stack(b, true)]), function+"(")
}

// Requests that wait for the same event, as those of a group commit do, are answered without a
// goroutine for each connection.
func TestPendingRepliesNeedNoWriteLoop(t *testing.T) {
	var mu sync.Mutex
	var events []*event
	s := sockets.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		e := &event{}
		r.Pending = e
		mu.Lock()
		events = append(events, e)
		mu.Unlock()
		return empty(ctx, r)
	}, nil)
	const n = 50
	var clients []*client
	for range n {
		clients = append(clients, dial(t, s))
	}
	before := goroutinesIn("listener.(*connection).writeLoop") // of other tests
	for round := range int32(3) {
		for _, c := range clients {
			c.send(round, produce(9, "t", []byte("records")))
		}
		testkit.Eventually(t, "all requests wait", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return len(events) == n
		})
		mu.Lock()
		waiting := events
		events = nil
		mu.Unlock()
		for _, e := range waiting {
			e.end()
		}
		for _, c := range clients {
			if id, _ := c.receive(); id != round {
				t.Fatalf("response to request %d, want %d", id, round)
			}
		}
	}
	if got := goroutinesIn("listener.(*connection).writeLoop"); got > before {
		t.Errorf("%d write loops run", got-before)
	}
}

// The last response of a connection blocks no responder, although the client does not read those
// before it.
func TestLastResponseBlocksNoResponder(t *testing.T) {
	n := 2 * respondersShare * runtime.GOMAXPROCS(0)
	events := make(chan *event, n)
	text := strings.Repeat("x", 30_000)
	s := sockets.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		e := &event{}
		r.Pending = e
		if r.Body.(*kmsg.ProduceRequest).Acks == 0 {
			e.end()
			return func(context.Context) kafkaapi.Response { return kafkaapi.Response{Close: true} }
		}
		events <- e
		m := r.Body.ResponseKind().(*kmsg.ProduceResponse)
		m.Topics = make([]kmsg.ProduceResponseTopic, 2)
		m.Topics[0].Topic, m.Topics[1].Topic = text, text
		return func(context.Context) kafkaapi.Response { return kafkaapi.Response{Message: m} }
	}, nil)
	last := produce(9, "t", nil)
	last.Acks = 0
	slow := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4<<10) })
	}}
	for range n {
		conn, err := slow.DialContext(t.Context(), "tcp", s.Addrs()[0].String())
		if err != nil {
			t.Fatal(err)
		}
		c := newClient(t, conn)
		c.send(1, produce(9, "t", nil))
		c.send(2, last)
	}
	testkit.Eventually(t, "the requests are read", func() bool {
		read := 0
		for _, c := range s.open() {
			_ = c.socket.(*net.TCPConn).SetWriteBuffer(4 << 10)
			read += int(c.read.Load())
		}
		return read == 2*n
	})
	for range n {
		(<-events).end()
	}
	other := dial(t, s)
	other.send(1, produce(9, "t", nil))
	(<-events).end()
	other.receive()
}

func TestFileSectionsUseSendfile(t *testing.T) {
	testPayload(t, *sockets, func(s *server) *client { return dial(t, s) }, nil, true)
}
