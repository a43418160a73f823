package listener

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/kafkaapi"
)

// storing responds to Produce with the verdict of the quota.
func storing(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
	m := r.Body.ResponseKind().(*kmsg.ProduceResponse)
	partitions := []kmsg.ProduceResponseTopicPartition{{ErrorCode: kafka.CodeOf(r.OverQuota)}}
	m.Topics = []kmsg.ProduceResponseTopic{{Partitions: partitions}}
	return func(context.Context) kafkaapi.Response { return kafkaapi.Response{Message: m} }
}

func stored(m kmsg.Response) bool {
	return m.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode == 0
}

// compete lets some connections repeat a request, and returns how often each has succeeded.
func compete(n int, d time.Duration, dial func() *client, try func(i int, c *client) bool) []int {
	counts, end := make([]int, n), time.Now().Add(d)
	var clients sync.WaitGroup
	for i := range n {
		c := dial()
		clients.Go(func() {
			for time.Now().Before(end) {
				if try(i, c) {
					counts[i]++
				}
			}
		})
	}
	clients.Wait()
	return counts
}

// checkShares fails unless 100 turns, and those of the burst and the debt, were shared evenly.
func checkShares(t *testing.T, counts []int) {
	t.Helper()
	total := 0
	for _, n := range counts {
		total += n
	}
	if slices.Max(counts)-slices.Min(counts) > 2 || total < 98 || total > 108 {
		t.Errorf("turns by connection: %v", counts)
	}
}

// Each batch takes 10 s of the quota.
func TestProducersTakeTurns(t *testing.T) {
	quotas := quotasOf(map[string]float64{metadata.ProducerByteRateQuota: 10_000}, false)
	onPipes(t, storing, quotas, func(t *testing.T, _ *server, dial func() *client) {
		checkShares(t, compete(8, 1000*time.Second, dial, func(i int, c *client) bool {
			time.Sleep(time.Duration(i+1) * 100 * time.Millisecond)
			r := produce(9, "t", make([]byte, 100_000))
			r.TimeoutMillis = 30_000
			return stored(c.ask(1, r))
		}))
	})
}

// The requests of the first consumer are always there when its pause ends. The others are late.
func TestConsumersTakeTurns(t *testing.T) {
	consume := func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		return func(context.Context) kafkaapi.Response {
			size := 4
			if r.Fetchable(1<<20) > 0 {
				size += 100_000 // a whole batch
			}
			return kafkaapi.Response{Payload: &wire.Payload{Parts: []wire.Part{{Bytes: make([]byte, size)}}}}
		}
	}
	quotas := quotasOf(map[string]float64{metadata.ConsumerByteRateQuota: 10_000}, false)
	onPipes(t, consume, quotas, func(t *testing.T, _ *server, dial func() *client) {
		checkShares(t, compete(4, 1000*time.Second, dial, func(i int, c *client) bool {
			c.send(1, minimalFetch())
			_, body := c.receive()
			throttle := time.Duration(binary.BigEndian.Uint32(body)) * time.Millisecond
			time.Sleep(throttle + time.Duration(i)*10*time.Millisecond)
			return len(body) > 4
		}))
	})
}

// The requests behind a refused one are refused at once, so that none of them times out.
func TestRequestsInFlightAreRefusedTogether(t *testing.T) {
	quotas := quotasOf(map[string]float64{metadata.ProducerByteRateQuota: 1}, false)
	onPipes(t, storing, quotas, func(t *testing.T, s *server, dial func() *client) {
		r := produce(9, "t", make([]byte, 100))
		r.TimeoutMillis = 30_000
		frames := slices.Repeat(formatter.AppendRequest(nil, r, 1), 3)
		c, began := dial(), time.Now()
		synctest.Wait()
		conn := s.open()[0] // a pipe has no socket to ask
		conn.delays.unread = func() int64 { return int64(len(frames)) - conn.reader.BytesRead() }
		dial().ask(1, r)
		go func() { _, _ = c.Write(frames) }()
		for i := range 3 {
			if _, body := c.receive(); stored(decode(t, r, body)) || time.Since(began) > 0 {
				t.Errorf("request %d is stored, or answered after %v", i, time.Since(began))
			}
		}
		if c.ask(2, r); time.Since(began) != pauseMax {
			t.Errorf("the retry is read after %v", time.Since(began))
		}
	})
}
