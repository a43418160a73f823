package listener

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
)

func TestResponseOrder(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		const n = 50
		var gates [n]chan struct{}
		for i := range gates {
			gates[i] = make(chan struct{})
		}
		order := make(chan string, n)
		i := -1
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			order <- r.Body.(*kmsg.HeartbeatRequest).Group
			i++ // without a lock: there is one read loop
			i := i
			return func(context.Context) kafkaapi.Response {
				<-gates[i]
				return kafkaapi.Response{Message: r.Body.ResponseKind()}
			}
		}, nil)
		c := dial(t, s)
		var all []byte
		for i := range int32(n) {
			all = append(all, formatter.AppendRequest(nil, heartbeat(fmt.Sprint(i)), 100+i)...)
		}
		if _, err := c.Write(all); err != nil {
			t.Fatal(err)
		}
		for i := n - 1; i >= 0; i-- { // the replies finish in reverse order
			close(gates[i])
		}
		for i := range int32(n) {
			if id, _ := c.receive(); id != 100+i {
				t.Fatalf("response to request %d, want %d", id, 100+i)
			}
		}
		for i := range n {
			if group := <-order; group != fmt.Sprint(i) {
				t.Fatalf("request %s was dispatched instead of %d", group, i)
			}
		}
	})
}

// A response is sent before the reply to the next request blocks, also if both requests arrived
// together.
func TestResponseIsSentBeforeNextReplyBlocks(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		gate := make(chan struct{})
		for _, ready := range []func() bool{nil, func() bool { return false }} {
			s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
				r.Ready = ready
				group := r.Body.(*kmsg.HeartbeatRequest).Group
				return func(ctx context.Context) kafkaapi.Response {
					if group == "wait" {
						select {
						case <-gate:
						case <-ctx.Done():
						}
					}
					return kafkaapi.Response{Message: r.Body.ResponseKind()}
				}
			}, nil)
			c := dial(t, s)
			both := append(formatter.AppendRequest(nil, heartbeat("go"), 1), formatter.AppendRequest(nil, heartbeat("wait"), 2)...)
			if _, err := c.Write(both); err != nil {
				t.Fatal(err)
			}
			if id, _ := c.receive(); id != 1 {
				t.Fatalf("the first response is for request %d", id)
			}
		}
	})
}

func TestReadyReplies(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			r.Ready = func() bool { return true }
			return empty(ctx, r)
		}, nil)
		c := dial(t, s)
		const n = 5000
		go func() {
			for i := range int32(n) {
				_, _ = c.Write(formatter.AppendRequest(nil, heartbeat("g"), i))
			}
		}()
		for i := range int32(n) {
			if id, _ := c.receive(); id != i {
				t.Fatalf("response to request %d, want %d", id, i)
			}
		}
	})
}

func TestFullQueueStopsReading(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		var dispatched atomic.Int64
		gate := make(chan struct{})
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			dispatched.Add(1)
			return func(ctx context.Context) kafkaapi.Response {
				select {
				case <-gate:
				case <-ctx.Done():
				}
				return kafkaapi.Response{Message: r.Body.ResponseKind()}
			}
		}, nil)
		c := dial(t, s)
		const n = 300
		for i := range int32(n) {
			c.send(i, heartbeat("g"))
		}
		most := int64(s.opts.Limits.QueuedReplies) + 2 // one reply runs, and one request waits for the queue
		testkit.Eventually(t, "the queue fills", func() bool { return dispatched.Load() == most })
		time.Sleep(20 * time.Millisecond)
		if got := dispatched.Load(); got != most {
			t.Fatalf("%d requests were dispatched, want at most %d", got, most)
		}
		close(gate)
		for i := range int32(n) {
			if id, _ := c.receive(); id != i {
				t.Fatalf("response to request %d, want %d", id, i)
			}
		}
	})
}

func TestProduceWithoutAcks(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			if p, ok := r.Body.(*kmsg.ProduceRequest); ok && p.Acks == 0 {
				return func(context.Context) kafkaapi.Response { return kafkaapi.Response{} }
			}
			return empty(ctx, r)
		}, nil)
		c := dial(t, s)
		for i := range int32(100) {
			p := produce(9, "t", []byte("records"))
			p.Acks = 0
			c.send(i, p)
		}
		c.send(777, heartbeat("g"))
		if id, _ := c.receive(); id != 777 {
			t.Fatalf("response to request %d, want 777", id)
		}
		testkit.Eventually(t, "frames are released", func() bool { return s.Stats().RequestBytesHeld == 0 })
	})
}

// Pooled memory is not reused before the response to its request is encoded.
func TestFramesAreKeptUntilEncoded(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			p := r.Body.(*kmsg.ProduceRequest)
			return func(context.Context) kafkaapi.Response {
				time.Sleep(50 * time.Microsecond)
				m := r.Body.ResponseKind().(*kmsg.ProduceResponse)
				topic := kmsg.NewProduceResponseTopic()
				topic.Topic = p.Topics[0].Topic + ":" + string(p.Topics[0].Partitions[0].Records)
				m.Topics = append(m.Topics, topic)
				return kafkaapi.Response{Message: m}
			}
		}, nil)
		var clients sync.WaitGroup
		defer clients.Wait()
		for range 4 {
			c := dial(t, s)
			go func() {
				for i := range int32(500) {
					_, _ = c.Write(formatter.AppendRequest(nil, produce(9, fmt.Sprint(i), []byte(strings.Repeat(fmt.Sprint(i%10), int(i)*7%3000))), i))
				}
			}()
			clients.Go(func() {
				for i := range int32(500) {
					_, body, err := c.tryReceive()
					if err != nil {
						t.Error(err)
						return
					}
					got := decode(t, produce(9, "", nil), body).(*kmsg.ProduceResponse).Topics[0].Topic
					if want := fmt.Sprint(i) + ":" + strings.Repeat(fmt.Sprint(i%10), int(i)*7%3000); got != want {
						t.Errorf("request %d: got %.40s, want %.40s", i, got, want)
						return
					}
				}
			})
		}
	})
}

func TestRequestContainsConnection(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		seen := make(chan kafkaapi.Request, 1)
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			seen <- *r
			return empty(ctx, r)
		}, nil)
		dial(t, s).ask(1, heartbeat("g"))
		request := <-seen
		got := request.Conn
		port := int32(s.Addrs()[0].(*net.TCPAddr).Port)
		if got.Listener != "127.0.0.1:0" || got.Local != (kafkaapi.Address{Host: "127.0.0.1", Port: port}) ||
			got.Remote.String() != "127.0.0.1" || got.TLS || got.Principal != "User:ANONYMOUS" || got.ID == 0 {
			t.Errorf("connection: %+v", got)
		}
		if request.ClientID != "test" || request.Key != 12 || request.Version != 4 {
			t.Errorf("request: %+v", request)
		}
	})
}

func TestDisconnectCancelsReplies(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		ended := make(chan struct{}, 10)
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			return func(ctx context.Context) kafkaapi.Response {
				<-ctx.Done()
				ended <- struct{}{}
				return kafkaapi.Response{Message: r.Body.ResponseKind()}
			}
		}, nil)
		c := dial(t, s)
		for i := range int32(3) {
			c.send(i, heartbeat("g"))
		}
		testkit.Eventually(t, "the requests are read", func() bool { return s.Stats().BytesIn > 60 })
		_ = c.Close()
		for range 3 {
			<-ended
		}
		testkit.Eventually(t, "the connection is closed", func() bool { return s.Stats().ConnectionsOpen == 0 })
		if in := s.Stats().BytesIn; in < 60 {
			t.Errorf("%d bytes counted after the connection was closed, want at least 60", in)
		}
	})
}

func TestCloseAfterResponse(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			return func(context.Context) kafkaapi.Response {
				return kafkaapi.Response{Message: r.Body.ResponseKind(), Close: r.Body.(*kmsg.HeartbeatRequest).Group == "last"}
			}
		}, nil)
		c := dial(t, s)
		c.send(1, heartbeat("g"))
		c.send(2, heartbeat("last"))
		var more []byte
		for i := range int32(2000) { // closing a socket with unread requests would send a reset
			more = append(more, formatter.AppendRequest(nil, heartbeat("g"), 3+i)...)
		}
		if _, err := c.Write(more); err != nil {
			t.Fatal(err)
		}
		for want := range int32(2) {
			if id, _ := c.receive(); id != want+1 {
				t.Fatalf("response to request %d, want %d", id, want+1)
			}
		}
		if _, _, err := c.tryReceive(); err != io.EOF {
			t.Fatalf("after the last response: %v, want EOF", err)
		}
	})
}

func TestConnectionLimit(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, func(o *Options) { o.ConnectionLimits = limitTo(20) })
		var open []*client
		for range 20 {
			c := dial(t, s)
			c.ask(1, heartbeat("g"))
			open = append(open, c)
		}
		for range 100 {
			dial(t, s).closed()
		}
		for _, c := range open {
			c.ask(2, heartbeat("g"))
		}
		if got := s.Stats(); got.ConnectionsRefused != 100 || got.ConnectionsOpen != 20 {
			t.Errorf("%d connections refused and %d open, want 100 and 20", got.ConnectionsRefused, got.ConnectionsOpen)
		}
		_ = open[0].Close()
		testkit.Eventually(t, "a connection is closed", func() bool { return s.Stats().ConnectionsOpen == 19 })
		dial(t, s).ask(3, heartbeat("g"))
	})
}

func TestIdleConnectionsAreClosed(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		gate := make(chan struct{})
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			if r.Body.(*kmsg.HeartbeatRequest).Group == "wait" {
				return func(context.Context) kafkaapi.Response {
					<-gate
					return kafkaapi.Response{Message: r.Body.ResponseKind()}
				}
			}
			return empty(ctx, r)
		}, func(o *Options) { o.Clock = clock })
		silent, used, waiting := dial(t, s), dial(t, s), dial(t, s)
		used.ask(1, heartbeat("g"))
		waiting.send(1, heartbeat("wait"))
		testkit.Eventually(t, "all clients are connected", func() bool { return s.Stats().ConnectionsAccepted == 3 && s.Stats().BytesIn > 50 })
		clock.pass(t, "the idle connections are closed", func() bool { return s.Stats().ConnectionsIdle == 2 })
		silent.closed()
		used.closed()
		close(gate)
		waiting.receive() // a connection with a request in progress is not idle
	})
}

func TestStatsCountRequests(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			time.Sleep(time.Millisecond)
			return empty(ctx, r)
		}, nil)
		c := dial(t, s)
		for i := range int32(5) {
			c.ask(i, heartbeat("g"))
		}
		c.ask(9, produce(9, "t", []byte("x")))
		testkit.Eventually(t, "the last request is counted", func() bool {
			st := s.Stats()
			return len(st.APIs) == 2 && st.APIs[0].Key == 0 && st.APIs[0].Requests == 1 && st.APIs[1].Name == "Heartbeat" && st.APIs[1].Requests == 5
		})
		st := s.Stats()
		if st.BytesOut == 0 || st.BytesIn == 0 || st.APIs[1].LatencySum < 0.0049 {
			t.Errorf("statistics: %+v", st)
		}
	})
}
