package steady

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/bench"
)

const (
	recordBytes      = 1024
	batchHeaderBytes = 61
	linger           = time.Millisecond // as in the Kafka drivers of the OpenMessaging benchmark
	bufferedRecords  = 1 << 16          // the producer blocks at this many unacknowledged records
	distinctValues   = 1_000_003        // a prime, so that no partition repeats a value sooner
)

// sequence defines the records of a run. Record n goes to partition n modulo the number of
// partitions, as evenly as records with many keys do, and its value is a window of random bytes at
// position n. A record's offset therefore determines its number and its value, and the consumer
// notices each record that is lost, repeated, reordered or changed.
type sequence struct {
	random      []byte
	start, next []int64 // offsets by partition: before the run, and expected by the consumer
}

func newSequence(start []int64) *sequence {
	s := &sequence{random: make([]byte, distinctValues+recordBytes), start: start}
	s.next = append(s.next, start...)
	for i := range s.random {
		s.random[i] = byte(rand.Uint32())
	}
	return s
}

func (s *sequence) partition(n int64) int32 { return int32(n % int64(len(s.start))) }

func (s *sequence) value(n int64) []byte { return s.random[n%distinctValues:][:recordBytes] }

// verify returns the number of a consumed record, or an error unless it is the next one of its
// partition.
func (s *sequence) verify(r *kgo.Record) (int64, error) {
	if want := s.next[r.Partition]; r.Offset != want {
		return 0, fmt.Errorf("%s/%d: consumed offset %d, want %d", r.Topic, r.Partition, r.Offset, want)
	}
	s.next[r.Partition]++
	n := (r.Offset-s.start[r.Partition])*int64(len(s.start)) + int64(r.Partition)
	if !bytes.Equal(r.Value, s.value(n)) {
		return 0, fmt.Errorf("%s/%d: the record at offset %d is not the one that was produced", r.Topic, r.Partition, r.Offset)
	}
	return n, nil
}

// clients are the producer and the consumer of a run.
type clients struct {
	*sequence
	producer, consumer *kgo.Client
	fail               context.CancelCauseFunc // ends the run
	consuming          sync.WaitGroup

	current atomic.Pointer[pass]
	sent    int64        // records of earlier passes
	stored  atomic.Int64 // bytes of acknowledged batches
}

// connect starts the clients. They call fail, which must end ctx, after an error.
func connect(ctx context.Context, fail context.CancelCauseFunc, brokers []string, t *bench.Target) (*clients, error) {
	c := &clients{sequence: newSequence(t.Start), fail: fail}
	var err error
	c.producer, err = kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(t.Name),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerLinger(linger), kgo.MaxBufferedRecords(bufferedRecords),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DisableClientMetrics(), kgo.WithHooks(c))
	if err != nil {
		return nil, err
	}
	c.consumer, err = kgo.NewClient(kgo.SeedBrokers(brokers...), t.FromStart(),
		kgo.FetchMaxWait(500*time.Millisecond), kgo.DisableClientMetrics())
	if err != nil {
		c.producer.Close()
		return nil, err
	}
	c.current.Store(newPass(0, 1, 0))
	c.consuming.Go(func() { fail(c.consume(ctx)) })
	return c, nil
}

// OnProduceBatchWritten implements [kgo.HookProduceBatchWritten].
func (c *clients) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.ProduceBatchMetrics) {
	c.stored.Add(int64(m.CompressedBytes + batchHeaderBytes))
}

func (c *clients) close() {
	c.fail(context.Canceled)
	c.consuming.Wait()
	c.producer.Close()
	c.consumer.Close()
}

// consume verifies and measures records until ctx ends or a record is wrong.
func (c *clients) consume(ctx context.Context) error {
	for {
		fetches := c.consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("consume: %w", err)
		}
		p := c.current.Load()
		at, count := time.Since(p.began), int64(0)
		for records := fetches.RecordIter(); !records.Done(); count++ {
			n, err := c.verify(records.Next())
			if err != nil {
				return err
			}
			p.measure(n, at)
		}
		p.arrived.Add(count)
	}
}

// pass sends count records, and returns when all that were sent are acknowledged and consumed. It
// stops sending when the backlog exceeds limit.
func (c *clients) pass(ctx context.Context, rate int, count int64, limit time.Duration) (Delays, error) {
	p := newPass(c.sent, int64(rate), count)
	c.current.Store(p)
	acknowledged := func(_ *kgo.Record, err error) {
		if err != nil {
			c.fail(fmt.Errorf("produce: %w", err))
		}
	}
	var free []kgo.Record
	d, err := p.run(ctx, limit, func(n int64) {
		if len(free) == 0 {
			free = make([]kgo.Record, burstRecords)
		}
		r := &free[0]
		free, r.Partition, r.Value = free[1:], c.partition(n), c.value(n)
		c.producer.Produce(ctx, r, acknowledged)
	})
	if err != nil {
		return Delays{}, err
	}
	c.sent += d.Records
	if c.producer.Flush(ctx) != nil || ctx.Err() != nil { // Flush fails only if ctx ends
		return Delays{}, context.Cause(ctx)
	}
	return d, nil
}
