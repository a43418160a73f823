package listener

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
)

// largeResponses responds to Metadata with n bytes, to Fetch with a payload of n bytes, and to
// other requests with an empty response.
func largeResponses(n int) fake {
	text := string(make([]byte, 32<<10-1))
	return func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		switch r.Key {
		case 1:
			return func(context.Context) kafkaapi.Response {
				return kafkaapi.Response{Payload: &wire.Payload{Parts: []wire.Part{{Bytes: make([]byte, n)}}}}
			}
		case 3:
			return func(context.Context) kafkaapi.Response {
				m := r.Body.ResponseKind().(*kmsg.MetadataResponse)
				for range n >> 15 {
					m.Topics = append(m.Topics, kmsg.MetadataResponseTopic{Topic: &text})
				}
				return kafkaapi.Response{Message: m}
			}
		}
		return empty(ctx, r)
	}
}

// Memory for responses stays near its limit when clients request large responses and do not read
// them. Other clients are served, and get large responses once the stalled clients are
// disconnected.
func TestUnreadLargeResponses(t *testing.T) {
	for name, request := range map[string]kmsg.Request{"messages": manyTopics(0), "payloads": minimalFetch()} {
		t.Run(name, func(t *testing.T) {
			onEachNetwork(t, func(t *testing.T, nw network) {
				const n = 40
				limit, size := int64(nw.overflow), nw.overflow/2
				clock := newManualClock()
				s := nw.start(t, largeResponses(size), func(o *Options) {
					o.Clock = clock
					o.Limits.ResponsesInFlightBytes = limit
					o.Limits.Idle, o.Limits.WriteStall = 1000*time.Hour, 30*time.Second
				})
				other := dial(t, s)
				other.ask(1, heartbeat("g"))
				for range n {
					dial(t, s).send(1, request)
				}
				testkit.Eventually(t, "the limit is reached", func() bool { return s.Stats().ResponseBytesHeld > limit })
				for i := range int32(100) {
					other.ask(i, heartbeat("g"))
				}
				most := s.Stats().ResponseBytesHeld
				clock.pass(t, "the stalled clients are disconnected", func() bool {
					most = max(most, s.Stats().ResponseBytesHeld)
					return s.Stats().ConnectionsOpen == 1
				})
				// Payloads are created by handlers and count only afterwards.
				if bound := limit + (encodersMax+1)*int64(size); most > bound && name == "messages" {
					t.Errorf("%d MiB were reserved", most>>20)
				}
				other.ask(99, request)
			})
		})
	}
}

// manyTopics returns a Metadata request that takes about 100 bytes for each topic once decoded.
func manyTopics(n int) *kmsg.MetadataRequest {
	r := kmsg.NewPtrMetadataRequest()
	r.SetVersion(9)
	for range n {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = kmsg.StringPtr("a-topic")
		r.Topics = append(r.Topics, t)
	}
	return r
}

// Waiting requests may use up the budget for decoded requests. Small requests of other clients are
// still served.
func TestLargeDecodedRequests(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		gate := make(chan struct{})
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			m := r.Body.ResponseKind()
			if r.Key == metadataKey {
				return func(context.Context) kafkaapi.Response { return kafkaapi.Response{Message: m} }
			}
			return func(ctx context.Context) kafkaapi.Response {
				select {
				case <-gate:
				case <-ctx.Done():
				}
				return kafkaapi.Response{Message: m}
			}
		}, func(o *Options) { o.Limits.DecodedInFlightBytes = 4 << 20 })
		var clients []*client
		for range 10 {
			c := dial(t, s)
			c.send(1, &kmsg.DeleteTopicsRequest{Version: 4, TopicNames: slices.Repeat([]string{"a-topic"}, 30_000)})
			clients = append(clients, c)
		}
		testkit.Eventually(t, "requests wait for memory", s.decoded.large.Waiting)
		if held := s.Stats().DecodedBytesHeld; held > 4<<20 {
			t.Errorf("%d KiB are reserved", held>>10)
		}
		other := dial(t, s)
		for i := range int32(100) {
			other.ask(i, manyTopics(100))
		}
		close(gate)
		for _, c := range clients {
			c.receive()
		}
		testkit.Eventually(t, "all memory is released", func() bool { return s.Stats().DecodedBytesHeld == 0 })
	})
}

// At the limit of connections, those that have sent no request are closed after some seconds, not
// only after the idle time.
func TestSilentConnectionsAtTheLimit(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		s := nw.start(t, empty, func(o *Options) {
			o.Clock = clock
			o.ConnectionLimits = limitTo(10)
		})
		client := dial(t, s)
		client.ask(1, heartbeat("g"))
		for range 9 {
			dial(t, s)
		}
		testkit.Eventually(t, "all are connected", func() bool { return s.Stats().ConnectionsOpen == 10 })
		dial(t, s).closed()
		clock.pass(t, "the silent connections are closed", func() bool { return s.Stats().ConnectionsOpen == 1 })
		if st := s.Stats(); st.ConnectionsIdle != 9 {
			t.Errorf("%d connections closed as idle, want 9", st.ConnectionsIdle)
		}
		client.ask(2, heartbeat("g"))
		dial(t, s).ask(1, heartbeat("g"))
	})
}

// A connection that takes long to close, because of a slow disk, counts once.
func TestSlowCloseCountsOnce(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, func(o *Options) { o.Clock = newManualClock() })
		dial(t, s)
		testkit.Eventually(t, "the client is connected", func() bool { return s.Stats().ConnectionsOpen == 1 })
		c := s.open()[0]
		now := time.Now()
		for range 3 {
			now = now.Add(time.Hour)
			s.sweepOne(c, now, false, false)
		}
		if st := s.Stats(); st.ConnectionsIdle != 1 {
			t.Errorf("the connection was counted %d times", st.ConnectionsIdle)
		}
	})
}

// Large requests may wait for each other, such as JoinGroup. Their memory is released as soon as
// the handlers have copied what they need: the last one could not be read otherwise.
func TestDetachedRequestsReleaseMemory(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		const members = 20
		var joined atomic.Int32
		all := make(chan struct{})
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			m := r.Body.ResponseKind()
			if _, ok := r.Body.(*kmsg.JoinGroupRequest); !ok {
				return func(context.Context) kafkaapi.Response { return kafkaapi.Response{Message: m} }
			}
			r.Detached = true
			if joined.Add(1) == members {
				close(all)
			}
			return func(ctx context.Context) kafkaapi.Response {
				select {
				case <-all:
				case <-ctx.Done():
				}
				return kafkaapi.Response{Message: m}
			}
		}, func(o *Options) {
			o.Limits.RequestBytes, o.Limits.RequestsInFlightBytes, o.Limits.DecodedInFlightBytes = 1<<20, 4<<20, 4<<20
		})
		var clients []*client
		for range members {
			c := dial(t, s)
			r := kmsg.NewPtrJoinGroupRequest()
			r.SetVersion(5)
			for range 8 {
				r.Protocols = append(r.Protocols, kmsg.JoinGroupRequestProtocol{Name: "p", Metadata: make([]byte, 100_000)})
			}
			c.send(1, r)
			clients = append(clients, c)
		}
		for _, c := range clients {
			c.receive()
		}
		testkit.Eventually(t, "all memory is released", func() bool { st := s.Stats(); return st.RequestBytesHeld == 0 && st.DecodedBytesHeld == 0 })
	})
}

// Many clients send the beginning of a large request before any sends the rest. The beginnings must
// not take up the memory that the first whole request needs.
func TestConcurrentLargeFrames(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, func(o *Options) {
			o.Limits.RequestBytes = 3 << 20
			o.Limits.RequestsInFlightBytes = 4 << 20
		})
		const n = 40
		frame := formatter.AppendRequest(nil, produce(9, "t", make([]byte, 3<<20-1000)), 1)
		var clients []*client
		for range n {
			c := dial(t, s)
			if _, err := c.Write(frame[:40<<10]); err != nil { // too little to reserve memory for the whole
				t.Fatal(err)
			}
			clients = append(clients, c)
		}
		testkit.Eventually(t, "the beginnings are read", func() bool { return s.Stats().BytesIn == n*40<<10 || s.frames.Waiting() })
		for _, c := range clients {
			go func() { _, _ = c.Write(frame[40<<10:]) }()
		}
		for _, c := range clients {
			if id, _, err := c.tryReceive(); id != 1 || err != nil {
				t.Fatalf("response to request %d, %v; %d bytes reserved", id, err, s.Stats().RequestBytesHeld)
			}
		}
		testkit.Eventually(t, "all memory is released", func() bool { return s.Stats().RequestBytesHeld == 0 })
	})
}

// Many clients never send the rest of their large requests. Memory stays within the limit, small
// and medium requests of other clients are served, and large requests are served once the stalled
// clients are disconnected.
func TestStalledLargeFrames(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		s := nw.start(t, empty, func(o *Options) {
			o.Clock = clock
			o.Limits.RequestBytes = 3 << 20
			o.Limits.RequestsInFlightBytes = 4 << 20
		})
		small, medium := dial(t, s), dial(t, s)
		medium.ask(1, produce(9, "t", make([]byte, 100<<10)))
		const n = 200 // of 64 KiB: 12 MiB
		frame := formatter.AppendRequest(nil, produce(9, "t", make([]byte, 3<<20-1000)), 1)
		for range n {
			if _, err := dial(t, s).Write(frame[:100<<10]); err != nil {
				t.Fatal(err)
			}
		}
		testkit.Eventually(t, "requests wait for memory", s.frames.Waiting)
		time.Sleep(50 * time.Millisecond)
		if held := s.Stats().RequestBytesHeld; held > 4<<20 {
			t.Errorf("%d KiB are reserved", held>>10)
		}
		for i := range int32(20) {
			small.ask(i, produce(9, "t", make([]byte, 10_000)))
			medium.ask(i, produce(9, "t", make([]byte, 100<<10)))
		}
		clock.pass(t, "all stalled clients but the last are disconnected, because no other request waits for its memory", func() bool { return s.Stats().ConnectionsStalled == n-1 })
		large := dial(t, s)
		result := make(chan error, 1)
		go func() {
			_, _ = large.Write(frame)
			_, _, err := large.tryReceive()
			result <- err
		}()
		testkit.Eventually(t, "a large request waits for the memory of the last stalled client", s.frames.Waiting)
		clock.pass(t, "the last stalled client is disconnected", func() bool { return s.Stats().ConnectionsStalled == n })
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

// The timeout of a request does not include the time in which it waited for memory: its records
// would be appended, and the response be an error.
func TestTimeoutBeginsAfterTheWaitForMemory(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock, received := newManualClock(), make(chan time.Time, 1)
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			received <- r.Received
			return empty(ctx, r)
		}, func(o *Options) { o.Clock = clock })
		budgets := []*wire.Budget{s.decoded.large, s.decoded.small}
		for _, b := range budgets {
			b.Force(1 << 40)
		}
		c := dial(t, s)
		c.send(1, produce(9, "t", []byte("records")))
		testkit.Eventually(t, "the request waits for memory", s.decoded.small.Waiting)
		clock.Advance(time.Minute)
		for _, b := range budgets {
			b.Release(1 << 40)
		}
		if at := <-received; !at.Equal(clock.Now()) {
			t.Errorf("the timeout began %v too early", clock.Now().Sub(at))
		}
		c.receive()
	})
}
