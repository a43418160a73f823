package listener

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
)

func TestInvalidFrameSizes(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		var log bytes.Buffer
		var mu sync.Mutex
		s := nw.start(t, empty, func(o *Options) {
			o.Logger = slog.New(slog.NewTextHandler(lockedWriter{&mu, &log}, nil))
			o.Limits.RequestBytes = 1 << 20
		})
		for _, frame := range [][]byte{
			{0xff, 0xff, 0xff, 0xff}, {0x80, 0, 0, 0}, {0x7f, 0xff, 0xff, 0xff}, {0, 0x10, 0, 1}, // 1 MiB + 1 B
			{0, 0, 0, 0}, {0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0}, // shorter than a header
			[]byte("GET / HTTP/1.1\r\n\r\n"), {0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3},
		} {
			c := dial(t, s)
			if _, err := c.Write(frame); err != nil {
				t.Fatal(err)
			}
			c.closed()
		}
		dial(t, s).ask(1, heartbeat("g"))
		if got := s.Stats().Refused; got != 8 {
			t.Errorf("%d requests refused, want 8", got)
		}
		mu.Lock()
		defer mu.Unlock()
		for _, hint := range []string{"use HTTP", "use TLS", "127.0.0.1"} {
			if !strings.Contains(log.String(), hint) {
				t.Errorf("the log lacks %q:\n%s", hint, log.String())
			}
		}
	})
}

type lockedWriter struct {
	mu *sync.Mutex
	b  *bytes.Buffer
}

func (w lockedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.b.Write(p)
}

// A frame that claims 2^26 tagged fields or 2^31 array elements is refused, also before
// authentication.
func TestInvalidCounts(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		testInvalidCounts(t, nw, func(_ *server, _ string, refuse func()) { refuse() })
	})
}

// testInvalidCounts calls observe for each frame. refuse sends the frame and awaits the refusal.
func testInvalidCounts(t *testing.T, nw network, observe func(s *server, name string, refuse func())) {
	for _, authentication := range []bool{false, true} {
		s, first := nw.start(t, empty, nil), kmsg.Request(heartbeat("g"))
		if authentication {
			s, first = nw.start(t, empty, withUsers(config.Security{})), kmsg.NewPtrApiVersionsRequest()
		}
		for name, frame := range invalidFrames() {
			c := dial(t, s)
			c.ask(1, first) // allocates the connection's buffers
			observe(s, name, func() { c.refused(frame) })
		}
		if got := s.Stats().Refused; got != int64(len(invalidFrames())) {
			t.Errorf("%d of %d frames refused", got, len(invalidFrames()))
		}
		dial(t, s).ask(1, first)
	}
}

// refused sends a frame and waits until the server has closed the connection.
func (c *client) refused(frame []byte) {
	c.t.Helper()
	if _, err := c.Write(frame); err != nil {
		c.t.Fatal(err)
	}
	c.closed()
}

// A frame with a valid count of minimal elements is refused if it would take much more memory once
// decoded.
func TestAmplification(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, nil)
		dial(t, s).refused(amplifyingFrame())
		if got := s.Stats().Refused; got != 1 {
			t.Errorf("%d frames refused, want 1", got)
		}
	})
}

func amplifyingFrame() []byte {
	const n = 30_000
	frame := binary.BigEndian.AppendUint32(nil, 10+4+2*n)
	frame = append(frame, 0, 3, 0, 1, 0, 0, 0, 9, 0xff, 0xff)
	return append(binary.BigEndian.AppendUint32(frame, n), make([]byte, 2*n)...) // topics without a name
}

func invalidFrames() map[string][]byte {
	frame := func(key, version int16, rest ...byte) []byte {
		b := binary.BigEndian.AppendUint16(make([]byte, 4, 4096), uint16(key))
		b = binary.BigEndian.AppendUint16(b, uint16(version))
		b = append(b, 0, 0, 0, 9, 0xff, 0xff) // no client ID
		b = append(append(b, rest...), make([]byte, 3000)...)
		binary.BigEndian.PutUint32(b, uint32(len(b)-4))
		return b
	}
	return map[string][]byte{
		"2^26 header tags":         frame(3, 12, 0x80, 0x80, 0x80, 0x20),
		"2^26 body tags":           frame(60, 0, 0, 0, 0x80, 0x80, 0x80, 0x20),
		"2^31 elements":            frame(3, 1, 0x7f, 0xff, 0xff, 0xff),
		"2^31 elements, compact":   frame(3, 12, 0, 0xff, 0xff, 0xff, 0xff, 0x07),
		"2^31 inside an element":   frame(1, 12, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0xff, 0xff, 0xff, 0xff, 0x07),
		"tags of 2^32 bytes":       frame(18, 3, 0, 1, 1, 1, 5, 0xff, 0xff, 0xff, 0xff, 0x0f),
		"3,000 elements of 1 byte": frame(15, 5, 0, 0xff, 0xff, 0x03),
	}
}

func TestRandomBytes(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, nil)
		r := rand.New(rand.NewPCG(11, 12))
		other := dial(t, s)
		rounds := 400
		if testing.Short() {
			rounds = 50
		}
		for i := range rounds {
			c := dial(t, s)
			var b []byte
			for range 1 + r.IntN(4) {
				body := make([]byte, r.IntN(300))
				for j := range body {
					body[j] = byte(r.Uint32() >> r.IntN(25))
				}
				if i%2 == 0 && len(body) >= 4 { // with a plausible key and version
					binary.BigEndian.PutUint16(body, uint16(r.IntN(76)))
					binary.BigEndian.PutUint16(body[2:], uint16(r.IntN(14)))
				}
				b = append(binary.BigEndian.AppendUint32(b, uint32(len(body))), body...)
			}
			_, _ = c.Write(b)
			_ = c.Conn.(interface{ CloseWrite() error }).CloseWrite()
			_ = c.SetReadDeadline(time.Now().Add(10 * time.Minute))
			c.closed()
			_ = c.Close()
			if i%50 == 0 {
				other.ask(int32(i), heartbeat("g"))
			}
		}
		testkit.Eventually(t, "all memory is released", func() bool {
			st := s.Stats()
			return st.ConnectionsOpen == 1 && st.RequestBytesHeld == 0 && st.DecodedBytesHeld == 0
		})
	})
}

// A stalled large request occupies the budget for large ones. Small requests are served meanwhile,
// and the stalled client is disconnected once another large request waits.
func TestStalledLargeFrame(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		s := nw.start(t, empty, func(o *Options) {
			o.Clock = clock
			o.Limits.RequestBytes = 3 << 20
			o.Limits.RequestsInFlightBytes = 4 << 20
		})
		stalled := dial(t, s)
		frame := formatter.AppendRequest(nil, produce(9, "t", make([]byte, 3<<20-1000)), 1)
		if _, err := stalled.Write(frame[:1<<20]); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "memory is reserved for the stalled request", func() bool { return s.Stats().RequestBytesHeld > 2<<20 })
		small := dial(t, s)
		for i := range int32(100) {
			small.ask(i, produce(9, "t", make([]byte, 10_000)))
		}
		for range 30 { // no request waits for the memory
			clock.Advance(sweepInterval)
			time.Sleep(time.Millisecond)
		}
		if got := s.Stats(); got.ConnectionsStalled != 0 || got.ConnectionsOpen != 2 {
			t.Fatalf("disconnected although no request waits: %+v", got)
		}
		waiting := dial(t, s)
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = waiting.Write(frame)
			if id, _, err := waiting.tryReceive(); id != 1 || err != nil {
				t.Errorf("the waiting request: response to %d, %v", id, err)
			}
		}()
		testkit.Eventually(t, "a request waits for the memory", s.frames.Waiting)
		clock.pass(t, "the stalled client is disconnected", func() bool { return s.Stats().ConnectionsStalled == 1 })
		<-done
		stalled.closed()
		small.ask(1, heartbeat("g"))
	})
}

// A client that sends a large request slowly but steadily is not disconnected.
func TestSlowLargeFrame(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		s := nw.start(t, empty, func(o *Options) {
			o.Clock = clock
			o.Limits.RequestBytes = 3 << 20
			o.Limits.RequestsInFlightBytes = 4 << 20
		})
		frame := formatter.AppendRequest(nil, produce(9, "t", make([]byte, 3<<20-1000)), 1)
		slow, waiting := dial(t, s), dial(t, s)
		_, _ = slow.Write(frame[:1<<20])
		testkit.Eventually(t, "memory is reserved for the first request", func() bool { return s.Stats().RequestBytesHeld > 2<<20 })
		go func() { _, _ = waiting.Write(frame) }()
		testkit.Eventually(t, "the second request waits for memory", s.frames.Waiting)
		in, now := s.Stats().BytesIn, clock.Now()
		for at := 1 << 20; at < len(frame); {
			for _, c := range s.open() { // the sweeper's own clock does not advance
				s.sweepOne(c, now, s.frames.Waiting(), false)
			}
			now = now.Add(sweepInterval)
			n := min(len(frame)-at, 512<<10)
			_, _ = slow.Write(frame[at : at+n])
			at += n
			in += int64(n)
			testkit.Eventually(t, "the part is read", func() bool { return s.Stats().BytesIn >= in })
		}
		for _, c := range []*client{slow, waiting} {
			if id, _ := c.receive(); id != 1 {
				t.Errorf("response to request %d, want 1", id)
			}
		}
	})
}

// Frames stay in memory until their responses are sent. Further requests wait until memory is
// released.
func TestRequestsInFlightLimit(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		gate := make(chan struct{})
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			return func(ctx context.Context) kafkaapi.Response {
				select {
				case <-gate:
				case <-ctx.Done():
				}
				return kafkaapi.Response{Message: r.Body.ResponseKind()}
			}
		}, func(o *Options) {
			o.Limits.RequestBytes = 3 << 20
			o.Limits.RequestsInFlightBytes = 4 << 20
		})
		const n = 20
		var clients []*client
		for range n {
			c := dial(t, s)
			clients = append(clients, c)
			go func() { _, _ = c.Write(formatter.AppendRequest(nil, produce(9, "t", make([]byte, 1<<20)), 1)) }()
		}
		testkit.Eventually(t, "requests wait for memory", s.frames.Waiting)
		time.Sleep(20 * time.Millisecond)
		if held := s.Stats().RequestBytesHeld; held > 4<<20 {
			t.Errorf("%d bytes are reserved", held)
		}
		close(gate)
		for _, c := range clients {
			c.receive()
		}
		testkit.Eventually(t, "all memory is released", func() bool { return s.Stats().RequestBytesHeld == 0 })
	})
}

func TestUnreadResponse(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		large := make([]byte, nw.overflow)
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			m, ok := r.Body.ResponseKind().(*kmsg.SyncGroupResponse)
			if !ok {
				return empty(ctx, r)
			}
			return func(context.Context) kafkaapi.Response {
				m.MemberAssignment = large
				return kafkaapi.Response{Message: m}
			}
		}, func(o *Options) { o.Clock = clock })
		slow, other := dial(t, s), dial(t, s)
		r := kmsg.NewPtrSyncGroupRequest()
		r.SetVersion(3)
		for i := range int32(5) {
			slow.send(i, r)
		}
		testkit.Eventually(t, "the first response is being written", func() bool { return s.Stats().BytesOut > 0 })
		for i := range int32(50) {
			other.ask(i, heartbeat("g"))
		}
		other.Close() // it would be idle for as long as the slow one
		testkit.Eventually(t, "only the slow client is connected", func() bool { return s.Stats().ConnectionsOpen == 1 })
		began := clock.Now()
		clock.pass(t, "the client is disconnected", func() bool { return s.Stats().ConnectionsStalled == 1 })
		if waited := clock.Now().Sub(began); waited < 10*time.Minute { // a consumer may be busy with records that it has read
			t.Errorf("disconnected after %v", waited)
		}
		dial(t, s).ask(99, heartbeat("g"))
		testkit.Eventually(t, "its memory is released", func() bool { return s.Stats().ConnectionsOpen == 1 && s.Stats().ResponseBytesHeld == 0 })
	})
}

// A client reads a response very slowly while its large requests are queued. It is disconnected
// only when other requests wait for memory.
func TestQueuedRequestsOfSlowReader(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		large := make([]byte, nw.overflow)
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			m, ok := r.Body.ResponseKind().(*kmsg.SyncGroupResponse)
			if !ok {
				return empty(ctx, r)
			}
			return func(context.Context) kafkaapi.Response {
				m.MemberAssignment = large
				return kafkaapi.Response{Message: m}
			}
		}, func(o *Options) {
			o.Clock = clock
			o.Limits.RequestBytes = 3 << 20
			o.Limits.RequestsInFlightBytes = 4 << 20
			o.Limits.WriteStall = 24 * time.Hour
		})
		slow := dial(t, s)
		r := kmsg.NewPtrSyncGroupRequest()
		r.SetVersion(3)
		slow.send(1, r)
		for i := range int32(3) {
			slow.send(2+i, produce(9, "t", make([]byte, 1<<20)))
		}
		testkit.Eventually(t, "memory is reserved for the queued requests", func() bool { return s.Stats().RequestBytesHeld > 3<<20 })
		trickle := func() { // enough not to count as stalled
			_, _ = io.CopyN(io.Discard, slow.Conn, 1000)
			clock.Advance(sweepInterval)
			time.Sleep(time.Millisecond)
		}
		for range 10 {
			trickle()
		}
		if got := s.Stats().ConnectionsStalled; got != 0 {
			t.Fatal("disconnected although no request waits")
		}
		waiting := dial(t, s)
		go func() { _, _ = waiting.Write(formatter.AppendRequest(nil, produce(9, "t", make([]byte, 1<<20)), 1)) }()
		testkit.Eventually(t, "another request waits for memory", s.frames.Waiting)
		testkit.Eventually(t, "the slow client is disconnected", func() bool { trickle(); return s.Stats().ConnectionsStalled == 1 })
		waiting.receive()
	})
}
