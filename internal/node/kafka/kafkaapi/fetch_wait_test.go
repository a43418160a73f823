package kafkaapi

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/testing/testkit"
)

// A response is sent once it has min.bytes, or as much as the limits allow, although whole batches
// rarely fill a limit.
func TestFetchMinBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		full, empty, long := c.create("full", 2), c.create("empty", 1), c.create("long", 1, "segment.bytes", "1048576")
		kilobyte := strings.Repeat("x", 1000)
		for range 5 {
			c.mustProduce(full, kilobyte)
		}
		for range 2 { // each in its own segment
			c.mustProduce(long, strings.Repeat("x", 600_000))
		}
		request := func(minBytes, maxBytes, partitionMax int32, parts ...*kmsg.FetchRequest) *kmsg.FetchRequest {
			req := parts[0]
			for _, more := range parts[1:] {
				req.Topics = append(req.Topics, more.Topics...)
			}
			req.MinBytes, req.MaxBytes, req.MaxWaitMillis = minBytes, maxBytes, 60_000
			for i := range req.Topics {
				for j := range req.Topics[i].Partitions {
					req.Topics[i].Partitions[j].PartitionMaxBytes = partitionMax
				}
			}
			return req
		}
		const mib = 1 << 20
		for _, test := range []struct {
			name string
			req  *kmsg.FetchRequest
			want string // records by partition; "waits" for no response yet
		}{
			{"the partition's limit", request(2500, mib, 2500, fetchOf(full, 0)), "2"},
			{"more than the partition's limit", request(mib, mib, 2500, fetchOf(full, 0)), "2"},
			{"the request's limit", request(2500, 2500, mib, fetchOf(full, 0)), "2"},
			{"more than the request's limit", request(mib, 2500, mib, fetchOf(full, 0)), "2"},
			{"a batch larger than the limits", request(2500, 2500, 10, fetchOf(full, 0)), "1"},
			{"the end of a segment", request(mib, 2*mib, mib, fetchOf(long, 0)), "1"},
			{"the next segment", request(mib, 2*mib, mib, fetchOf(long, 1)), "waits"},
			{"less than the limits allow", request(10_000, mib, mib, fetchOf(full, 0)), "waits"},
			{"one partition is full, others are not", request(5000, mib, 2500, fetchOf(full, 0, 0)), "waits"},
			{"the full partition has enough for both", request(2500, mib, 2500, fetchOf(full, 0), fetchOf(empty, 0)), "2 0"},
			{"limit 0 and no data", request(1, mib, 0, fetchOf(empty, 0)), "waits"},
		} {
			for _, isolation := range []int8{0, 1} {
				test.req.IsolationLevel = isolation
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan Response, 1)
				reply := c.dispatch(12, test.req)
				go func() { done <- reply(ctx) }()
				patience := 10 * time.Minute
				if test.want == "waits" {
					patience = 20 * time.Millisecond
				}
				got := "waits"
				select {
				case r := <-done:
					var counts []string
					for _, topic := range c.fetchReply(12, func(context.Context) Response { return r }).Topics {
						for _, p := range topic.Partitions {
							counts = append(counts, fmt.Sprint(len(values(t, p.RecordBatches))))
						}
					}
					got = strings.Join(counts, " ")
					cancel()
				case <-time.After(patience):
					cancel()
					<-done
				}
				if got != test.want {
					t.Fatalf("%s, isolation level %d: got %s, want %s", test.name, isolation, got, test.want)
				}
			}
		}
	})
}

// endless is a clock whose timers fire at the end of the test.
type endless struct{ clock.System }

func (endless) NewTimer(time.Duration) clock.Timer { return clock.System{}.NewTimer(time.Hour) }

// A consumer that reads the end of an old log does not wait for min.bytes.
func TestFetchOldRecordsDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 2)
		c.mustProduce(topic, "hello")
		c.Clock = endless{}
		fetch := func(maxWait int32, from ...int64) <-chan Response {
			req := fetchOf(topic, from...)
			req.MinBytes, req.MaxWaitMillis = 1000, maxWait
			done := make(chan Response, 1)
			reply := c.dispatch(12, req)
			ctx, cancel := context.WithCancel(t.Context())
			t.Cleanup(func() { cancel(); <-done })
			go func() { done <- reply(ctx); close(done) }()
			return done
		}
		time.Sleep(20 * time.Millisecond)
		select {
		case r := <-fetch(5, 0, 0):
			if got := values(t, c.fetchReply(12, func(context.Context) Response { return r }).Topics[0].Partitions[0].RecordBatches); len(got) != 1 {
				t.Errorf("got %q", got)
			}
		case <-testkit.Context(t, 10*time.Second).Done():
			t.Error("the fetch waits")
		}
		select {
		case r := <-fetch(60_000, 0, 0):
			t.Errorf("returned records that are younger than the wait: %+v", r)
		case r := <-fetch(5, 1, 0):
			t.Errorf("returned without records: %+v", r)
		case <-time.After(20 * time.Millisecond):
		}
	})
}

// resting is a clock that reports each timer.
type resting struct {
	clock.System
	timers chan time.Duration
}

func (r resting) NewTimer(d time.Duration) clock.Timer {
	r.timers <- d
	return r.System.NewTimer(d)
}

// A fetch with fewer records than min.bytes does not read at every commit.
func TestFetchPausesBetweenReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		timers := make(chan time.Duration, 1000)
		c.Clock = resting{timers: timers}
		req := fetchOf(topic, 0)
		req.MinBytes, req.MaxWaitMillis = 500, 60_000
		done := make(chan *kmsg.FetchResponse, 1)
		reply := c.dispatch(12, req)
		go func() { done <- c.fetchReply(12, reply) }()
		if d := <-timers; d != time.Minute {
			t.Fatalf("the fetch waits for %v", d)
		}
		for {
			c.mustProduce(topic, "a record of some bytes")
			select {
			case r := <-done:
				if len(timers) == 0 || <-timers < fetchPause {
					t.Error("no pause between reads")
				}
				if b := r.Topics[0].Partitions[0].RecordBatches; len(b) < 500 {
					t.Errorf("%d bytes", len(b))
				}
				return
			case <-time.After(time.Millisecond):
			}
		}
	})
}
