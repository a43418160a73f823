package listener

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/node/kafka/kafkaapi"
)

func TestRequestKnowsHowLongItHasWaited(t *testing.T) {
	for _, c := range []struct {
		name      string
		software  string
		pipelined bool
		want      []time.Duration // seconds
	}{
		{"small requests of librdkafka", "librdkafka", true, []time.Duration{0, 3, 6, 9, 12, 15, 18}},
		{"in the socket", "", true, []time.Duration{0, 3, 6, 9, 12, 12, 12}},
		{"one at a time", "", false, []time.Duration{0, 0, 0, 0, 0, 0, 0}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var got []time.Duration
				client := dial(t, start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
					r.Conn.Identify(c.software, "")
					got = append(got, r.Delayed/time.Second)
					time.Sleep(3 * time.Second)
					return empty(ctx, r)
				}, nil))
				for i := range c.want {
					if client.send(int32(i), produce(9, "t", nil)); !c.pipelined {
						client.receive()
						time.Sleep(time.Second)
					}
				}
				for i := 0; c.pipelined && i < len(c.want); i++ {
					client.receive()
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("delays of %d seconds, want %d", got, c.want)
				}
			})
		})
	}
}

// recordDelays returns a handler that holds the read loop once, for the first request.
func recordDelays(got *[]time.Duration, hold time.Duration) fake {
	return func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		r.Conn.Identify("librdkafka", "")
		if *got = append(*got, r.Delayed); len(*got) == 1 {
			time.Sleep(hold)
		}
		return empty(ctx, r)
	}
}

func TestSlowUploadIsNoDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []time.Duration
		client := dial(t, start(t, recordDelays(&got, 0), nil))
		frame := formatter.AppendRequest(nil, produce(9, "t", make([]byte, 1000)), 0)
		for range 3 {
			_, first := client.Write(frame[:500])
			time.Sleep(10 * time.Second)
			if _, rest := client.Write(frame[500:]); first != nil || rest != nil {
				t.Fatal(first, rest)
			}
			client.receive()
		}
		if slices.Max(got) >= time.Second {
			t.Errorf("delays of %v", got)
		}
	})
}

// The client sends small requests, and never pauses for long.
func TestStallIsForgottenOnceTheSocketIsEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []time.Duration
		client := dial(t, start(t, recordDelays(&got, 15*time.Second), nil))
		for i := range int32(20) {
			client.send(i, produce(9, "t", nil))
			client.receive()
			time.Sleep(emptySocket / 10)
		}
		if last := got[len(got)-1]; last >= time.Second {
			t.Errorf("a delay of %v", last)
		}
	})
}

func TestFullQueueOfRepliesIsADelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last time.Duration
		client := dial(t, start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			r.Conn.Identify("librdkafka", "")
			last = r.Delayed
			reply := empty(ctx, r)
			return func(ctx context.Context) kafkaapi.Response {
				time.Sleep(time.Second)
				return reply(ctx)
			}
		}, func(o *Options) { o.Limits.QueuedReplies = 2 }))
		const requests = 20
		for i := range int32(requests) {
			client.send(i, produce(9, "t", nil))
		}
		for range requests {
			client.receive()
		}
		if last < 15*time.Second {
			t.Errorf("the last request has a delay of %v", last)
		}
	})
}

func TestWaitForMemoryIsADelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var longest atomic.Int64
		s := start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			longest.Store(max(longest.Load(), int64(r.Delayed)))
			time.Sleep(time.Second)
			return empty(ctx, r)
		}, func(o *Options) { o.Limits.RequestBytes, o.Limits.RequestsInFlightBytes = 600_000, 1<<20 })
		var clients sync.WaitGroup
		for range 6 { // one request fits at a time
			client := dial(t, s)
			clients.Go(func() {
				client.send(0, produce(9, "t", make([]byte, 500_000)))
				client.receive()
			})
		}
		if clients.Wait(); time.Duration(longest.Load()) < 3*time.Second {
			t.Errorf("the longest delay is %v", time.Duration(longest.Load()))
		}
	})
}

// The sockets hold 36 requests of 1 MB, and each holds the read loop for 2 s.
func TestLargeSocketBufferIsADelay(t *testing.T) {
	var inSocket int64 = 32e6
	d, now := delays{unread: func() int64 { return inSocket }}, time.Unix(0, 0)
	pass := func(requests int, hold time.Duration) time.Duration {
		for range requests {
			d.arrive(now)
			now = now.Add(hold)
			d.finish(now, 1e6, true)
		}
		d.arrive(now)
		return d.before(now)
	}
	if got := pass(100, 2*time.Second); got < 34*time.Second || got > 38*time.Second {
		t.Errorf("a delay of %v, want half of 72 s", got)
	}
	inSocket = 0
	if got := pass(33, 0); got != 0 {
		t.Errorf("a delay of %v after the socket was emptied", got)
	}
}

// Each request of 1 MB holds the read loop for 4 s.
func TestLongestDelay(t *testing.T) {
	for _, c := range []struct {
		name     string
		requests int
		inSocket int64
		want     time.Duration
	}{
		{"the third of a burst has waited for two", 2, 0, 8 * time.Second},
		{"a flood may hide in a proxy", 50, 0, 24 * time.Second},
		{"a flood fills the node's socket", 50, 10e6, 56 * time.Second},
	} {
		d, now := delays{unread: func() int64 { return c.inSocket }}, time.Unix(0, 0)
		for range c.requests {
			d.arrive(now)
			now = now.Add(4 * time.Second)
			d.finish(now, 1e6, true)
		}
		d.arrive(now)
		if got := d.atMost(now); got < c.want || got > c.want+4*time.Second {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
