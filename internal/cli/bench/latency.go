package bench

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/histogram"
)

// Latency measures the time from producing a record to its arrival at a waiting consumer, with
// o.Rate records per second (default 100). It checks that each record arrives exactly once.
func Latency(ctx context.Context, o Options) (*Report, error) {
	o.Driver = DriverClient
	o.Rate = cmp.Or(o.Rate, 100)
	o.RecordBytes = max(cmp.Or(o.RecordBytes, DefaultRecordBytes), 16)
	return OnTopic(ctx, &o, latencyOf)
}

// stamped returns a record's value: the current time in ns and the record's number.
func stamped(size int, n uint64) []byte {
	v := make([]byte, size)
	binary.BigEndian.PutUint64(v, uint64(time.Now().UnixNano()))
	binary.BigEndian.PutUint64(v[8:], n)
	return v
}

func latencyOf(ctx context.Context, o *Options, t *Target) (*Report, error) {
	ctx, cancel := context.WithTimeout(ctx, o.Warmup+o.Duration+30*time.Second)
	defer cancel()
	consumer, err := o.Connect(t.FromStart(), kgo.FetchMaxWait(5*time.Second))
	if err != nil {
		return nil, fmt.Errorf("bench: %w", err)
	}
	defer consumer.Close()
	producer, err := o.Connect(ClientOptions(o, t.Name)...)
	if err != nil {
		return nil, fmt.Errorf("bench: %w", err)
	}
	defer producer.Close()
	phase, m := &phases{}, &meter{}
	var sent uint64
	var group sync.WaitGroup
	group.Go(func() {
		for pace := newPacer(o, 1); !phase.Stop.Load() && ctx.Err() == nil; {
			pace.wait()
			producer.Produce(ctx, &kgo.Record{Value: stamped(o.RecordBytes, sent), Partition: 0}, func(_ *kgo.Record, err error) {
				if err != nil {
					m.Fail(err)
				}
			})
			sent++
		}
		if err := producer.Flush(ctx); err != nil {
			m.Fail(err)
		}
	})
	measured := make(chan time.Duration, 1)
	go func() { measured <- phase.run(ctx, o.Warmup, o.Duration, nil) }()
	go progress(ctx, o.Progress, "latency", m)
	h, got, err := arrivals(ctx, consumer, phase, m, func() uint64 { group.Wait(); return sent })
	group.Wait()
	if err != nil {
		return nil, err
	}
	r := NewReport("latency", o)
	r.Requests, r.Records, r.Bytes, r.Errors = h.Count(), h.Count(), h.Count()*int64(o.RecordBytes), m.errors.Load()
	r.Verified = fmt.Sprintf("%d records, each once", got)
	r.Finish(<-measured, h)
	return r, nil
}

// arrivals consumes until all records have arrived.
func arrivals(ctx context.Context, consumer *kgo.Client, phase *phases, m *meter, total func() uint64) (*histogram.Histogram, uint64, error) {
	h := &histogram.Histogram{}
	seen := map[uint64]bool{}
	want := ^uint64(0)
	for uint64(len(seen)) < want {
		if phase.Stop.Load() && want == ^uint64(0) {
			want = total() - uint64(m.errors.Load())
			continue
		}
		poll, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		fetches := consumer.PollFetches(poll)
		cancel()
		if ctx.Err() != nil {
			return nil, 0, fmt.Errorf("bench: %d of %d records arrived: %w", len(seen), want, ctx.Err())
		}
		for _, e := range fetches.Errors() {
			if !errors.Is(e.Err, context.DeadlineExceeded) {
				return nil, 0, fmt.Errorf("bench: consume %s/%d: %w", e.Topic, e.Partition, e.Err)
			}
		}
		now := time.Now()
		for _, r := range fetches.Records() {
			n := binary.BigEndian.Uint64(r.Value[8:])
			if seen[n] {
				return nil, 0, fmt.Errorf("bench: record %d arrived twice", n)
			}
			seen[n] = true
			if phase.Measuring.Load() {
				h.Add(now.Sub(time.Unix(0, int64(binary.BigEndian.Uint64(r.Value)))))
				m.Records.Add(1)
			}
		}
	}
	return h, uint64(len(seen)), nil
}
