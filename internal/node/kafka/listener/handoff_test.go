package listener

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
)

// event is a Pending that waits until it is over.
type event struct {
	mu       sync.Mutex
	wake     func()
	over     bool
	canceled bool
}

func (e *event) Waits(wake func()) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.wake = wake
	return !e.over
}

func (e *event) Cancel() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.over {
		e.over, e.canceled, e.wake = true, true, nil
	}
	return e.canceled
}

func (e *event) end() {
	e.mu.Lock()
	wake := e.wake
	if e.over {
		wake = nil
	}
	e.over = true
	e.mu.Unlock()
	if wake != nil {
		wake()
	}
}

// Responses keep the order of their requests, whatever the replies wait for and however they do it.
func TestMixedRepliesKeepTheirOrder(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		later := func(r *rand.Rand, f func()) {
			if d := time.Duration(r.IntN(200)) * time.Microsecond; d < 100*time.Microsecond {
				go f()
			} else {
				time.AfterFunc(d, f)
			}
		}
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			rng := rand.New(rand.NewPCG(uint64(len(r.Body.(*kmsg.HeartbeatRequest).Group)), r.Conn.ID))
			switch rng.IntN(5) {
			case 0, 1, 2:
				e := &event{}
				r.Pending = e
				if rng.IntN(3) > 0 {
					later(rng, e.end)
				} else {
					e.end()
				}
			case 3:
				r.Ready = func() bool { return true }
			case 4:
				done := make(chan struct{})
				later(rng, func() { close(done) })
				return func(context.Context) kafkaapi.Response {
					<-done
					return kafkaapi.Response{Message: r.Body.ResponseKind()}
				}
			}
			return empty(ctx, r)
		}, nil)
		var all sync.WaitGroup
		for range 8 {
			c := dial(t, s)
			all.Go(func() {
				for i := range int32(2000) {
					if _, err := c.Write(formatter.AppendRequest(nil, heartbeat(strings.Repeat("g", int(i)%999)), i)); err != nil {
						t.Error(err)
						return
					}
				}
			})
			all.Go(func() {
				for i := range int32(2000) {
					if id, _, err := c.tryReceive(); id != i || err != nil {
						t.Errorf("response to request %d, want %d: %v", id, i, err)
						return
					}
				}
			})
		}
		all.Wait()
	})
}

// A client that does not read its responses blocks only its own connection.
func TestUnreadResponsesBlockNoResponder(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		text := strings.Repeat("x", 30_000)
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			e := &event{}
			r.Pending = e
			time.AfterFunc(time.Microsecond, e.end)
			return func(context.Context) kafkaapi.Response {
				m := r.Body.ResponseKind().(*kmsg.ProduceResponse)
				topic := kmsg.NewProduceResponseTopic()
				topic.Topic = text
				m.Topics = append(m.Topics, topic)
				return kafkaapi.Response{Message: m}
			}
		}, nil)
		n := int32(nw.overflow / len(text))
		var stalled []*client
		for range 2 * runtime.GOMAXPROCS(0) {
			c := dial(t, s)
			stalled = append(stalled, c)
			go func() {
				for i := range n {
					_, _ = c.Write(formatter.AppendRequest(nil, produce(9, "t", nil), i))
				}
			}()
		}
		testkit.Eventually(t, "the write loops wait for their clients", func() bool {
			blocked := 0
			for _, c := range s.open() {
				if c.writing.Load() {
					blocked++
				}
			}
			return blocked == len(stalled)
		})
		other := dial(t, s)
		for i := range int32(100) {
			other.ask(i, produce(9, "t", nil))
		}
		for _, c := range stalled {
			for i := range n {
				if id, body := c.receive(); id != i || !strings.Contains(string(body), text) {
					t.Fatalf("response of %d bytes to request %d, want %d", len(body), id, i)
				}
			}
		}
	})
}

// hasty is a clock whose timers fire soon.
type hasty struct{ clock.System }

func (hasty) NewTimer(time.Duration) clock.Timer {
	return clock.System{}.NewTimer(10 * time.Millisecond)
}

// endless is a clock whose timers do not fire during a test.
type endless struct{ clock.System }

func (endless) NewTimer(time.Duration) clock.Timer { return clock.System{}.NewTimer(time.Hour) }

// A reply that waits is canceled when the client disconnects or the server shuts down, so that its
// resources are released.
func TestPendingRepliesAreCanceled(t *testing.T) {
	for _, shutdown := range []bool{false, true} {
		t.Run(fmt.Sprint("shutdown ", shutdown), func(t *testing.T) {
			onEachNetwork(t, func(t *testing.T, nw network) {
				events := make(chan *event, 10)
				ended := make(chan error, 10)
				s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
					e := &event{}
					r.Pending = e
					events <- e
					return func(ctx context.Context) kafkaapi.Response {
						ended <- ctx.Err()
						return kafkaapi.Response{Close: true}
					}
				}, func(o *Options) { o.Clock = hasty{} })
				c := dial(t, s)
				for i := range int32(3) {
					c.send(i, produce(9, "t", []byte("records")))
				}
				for range 3 {
					e := <-events
					e.mu.Lock()
					if e.over {
						t.Error("a reply is over")
					}
					e.mu.Unlock()
				}
				if shutdown {
					if err := s.Shutdown(testkit.Context(t, time.Minute)); err != nil {
						t.Error(err)
					}
				} else {
					_ = c.Close()
				}
				for range 3 {
					if err := <-ended; err == nil {
						t.Error("a reply ran although it still waits")
					}
				}
				testkit.Eventually(t, "all memory is released", func() bool { st := s.Stats(); return st.RequestBytesHeld == 0 && st.ConnectionsOpen == 0 })
			})
		})
	}
}

// A full queue does not keep the server from ending: the read loop waits for space in it, and the
// replies for an event that never comes.
func TestPendingRepliesAreCanceledInAFullQueue(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		var ended, dispatched atomic.Int32
		s := nw.start(t, func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			dispatched.Add(1)
			r.Pending = &event{}
			return func(context.Context) kafkaapi.Response {
				ended.Add(1)
				return kafkaapi.Response{Close: true}
			}
		}, func(o *Options) { o.Limits.QueuedReplies, o.Clock = 2, hasty{} })
		c := dial(t, s)
		for i := range int32(10) {
			c.send(i, produce(9, "t", []byte("records")))
		}
		testkit.Eventually(t, "the queue is full", func() bool { return dispatched.Load() == 4 })
		closed := make(chan struct{})
		go func() {
			_ = s.Shutdown(testkit.Context(t, time.Minute))
			close(closed)
		}()
		select {
		case <-closed:
		case <-testkit.Context(t, 2*time.Minute).Done():
			t.Fatal("the server does not end")
		}
		if ended.Load() != dispatched.Load() {
			t.Errorf("%d of %d replies ran", ended.Load(), dispatched.Load())
		}
	})
}
