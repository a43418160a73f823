package listener

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
)

func TestShutdownLetsRepliesFinish(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		gate := make(chan struct{})
		var dispatched atomic.Int32
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			dispatched.Add(1)
			return func(ctx context.Context) kafkaapi.Response {
				select {
				case <-gate:
				case <-ctx.Done():
					t.Error("the context of a reply was canceled")
				}
				return kafkaapi.Response{Message: r.Body.ResponseKind()}
			}
		}, func(o *Options) { o.Clock = endless{} })
		c, quiet := dial(t, s), dial(t, s)
		for i := range int32(10) {
			c.send(i, produce(9, "t", []byte("x")))
		}
		testkit.Eventually(t, "the requests are read", func() bool { return dispatched.Load() == 10 && s.Stats().ConnectionsOpen == 2 })
		stopped := make(chan error)
		go func() { stopped <- s.Shutdown(testkit.Context(t, time.Minute)) }()
		quiet.closed() // without requests in progress
		if _, err := s.connect(0); err == nil {
			t.Error("a connection was accepted during the shutdown")
		}
		close(gate)
		for i := range int32(10) {
			if id, _ := c.receive(); id != i {
				t.Fatalf("response to request %d, want %d", id, i)
			}
		}
		if _, _, err := c.tryReceive(); err != io.EOF {
			t.Errorf("after the last response: %v, want EOF", err)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}

// Shutdown cancels the context of replies that still wait, and sends their responses.
func TestShutdownCancelsWaitingReplies(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		waiting := make(chan struct{})
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			return func(ctx context.Context) kafkaapi.Response {
				close(waiting)
				<-ctx.Done()
				m := r.Body.ResponseKind().(*kmsg.HeartbeatResponse)
				m.ErrorCode = 15
				return kafkaapi.Response{Message: m}
			}
		}, nil)
		c := dial(t, s)
		c.send(1, heartbeat("g"))
		<-waiting
		if err := s.Shutdown(testkit.Context(t, time.Minute)); err != nil {
			t.Error(err)
		}
		_, body := c.receive()
		if code := decode(t, heartbeat(""), body).(*kmsg.HeartbeatResponse).ErrorCode; code != 15 {
			t.Errorf("error code %d, want 15", code)
		}
	})
}

func TestShutdownTimeout(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		waiting, release := make(chan struct{}), make(chan struct{})
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			return func(ctx context.Context) kafkaapi.Response {
				close(waiting)
				<-ctx.Done()
				large := make([]byte, 2*nw.overflow) // more than the socket buffers hold
				m := r.Body.ResponseKind().(*kmsg.SyncGroupResponse)
				m.MemberAssignment = large
				<-release
				return kafkaapi.Response{Message: m}
			}
		}, nil)
		c := dial(t, s)
		r := kmsg.NewPtrSyncGroupRequest()
		r.SetVersion(3)
		c.send(1, r)
		<-waiting
		close(release)
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if err := s.Shutdown(ctx); err == nil {
			t.Error("Shutdown returned no error although a response was not sent")
		}
	})
}

func TestClose(t *testing.T) { // TestMain checks for leaked goroutines
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			return func(ctx context.Context) kafkaapi.Response {
				<-ctx.Done()
				return kafkaapi.Response{}
			}
		}, nil)
		for range 10 {
			c := dial(t, s)
			for i := range int32(100) {
				_, _ = c.Write(formatter.AppendRequest(nil, heartbeat("g"), i))
			}
		}
		s.stop()
		if got := s.Stats(); got.ConnectionsOpen != 0 || got.RequestBytesHeld != 0 || got.DecodedBytesHeld != 0 {
			t.Errorf("resources not released: %+v", got)
		}
		s.stop()
	})
}

func TestPortInUse(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, nil)
		opts := testOptions(empty)
		opts.Listen = nw.listen
		opts.Listeners = append(opts.Listeners, ListenerOptions{Address: s.Addrs()[0].String()})
		if _, err := New(opts); err == nil {
			t.Fatal("two servers listen on one port")
		}
	})
}

func TestSeveralListeners(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		dir := t.TempDir()
		certificate(t, dir, "first")
		s := nw.start(t, empty, func(o *Options) {
			withTLS(dir)(o)
			o.Listeners = []ListenerOptions{local, o.Listeners[0], local}
		})
		if n := len(s.Addrs()); n != 3 {
			t.Fatalf("%d addresses, want 3", n)
		}
		dial(t, s).ask(1, heartbeat("g"))
		conn, err := s.connect(2)
		if err != nil {
			t.Fatal(err)
		}
		newClient(t, conn).ask(1, heartbeat("g"))
	})
}
