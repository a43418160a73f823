package nodetest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
)

// Produce writes the values "record from" up to "record to", without the latter.
func Produce(t *testing.T, n *Node, topic string, from, to int) {
	t.Helper()
	c := n.Client(t, kgo.DefaultProduceTopic(topic))
	defer c.Close()
	ctx := testkit.Context(t, time.Minute)
	for i := from; i < to; i++ {
		c.Produce(ctx, &kgo.Record{Value: fmt.Appendf(nil, "record %d", i)}, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("produce %d: %v", i, err)
			}
		})
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatal(err)
	}
}

// Consume reads count records and checks that they are "record 0", "record 1", ...
func Consume(t *testing.T, n *Node, count int, opts ...kgo.Opt) {
	t.Helper()
	c := n.Client(t, append(opts, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(100*time.Millisecond))...)
	defer c.Close()
	ctx := testkit.Context(t, time.Minute)
	for next := 0; next < count; {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			t.Fatalf("after %d records: %v", next, err)
		}
		for _, e := range fetches.Errors() {
			t.Fatalf("after %d records: %v", next, e.Err)
		}
		for _, r := range fetches.Records() {
			if want := fmt.Sprintf("record %d", next); string(r.Value) != want || r.Offset != int64(next) {
				t.Fatalf("offset %d: %q, want %q", r.Offset, r.Value, want)
			}
			next++
		}
	}
}

// ProduceAll writes the numbers from one up to another, each in a batch of its own.
func ProduceAll(t *testing.T, client *kgo.Client, topic string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := client.ProduceSync(testkit.Context(t, time.Minute), &kgo.Record{Topic: topic, Value: fmt.Append(nil, i)}).FirstErr(); err != nil {
			t.Fatalf("record %d: %v", i, err)
		}
	}
}

// ConsumeSet reads until it has count different values, and returns how often each one was read.
func ConsumeSet(t *testing.T, client *kgo.Client, count int) map[string]int {
	t.Helper()
	seen := map[string]int{}
	ctx := testkit.Context(t, time.Minute)
	for len(seen) < count {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("consumed %d of %d records", len(seen), count)
		}
		fetches.EachRecord(func(r *kgo.Record) { seen[string(r.Value)]++ })
	}
	return seen
}

// ProduceTo writes equal records to one partition.
func ProduceTo(t *testing.T, n *Node, topic string, partition int32, records int) {
	t.Helper()
	cl := n.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer cl.Close()
	for range records {
		cl.Produce(testkit.Context(t, time.Minute), &kgo.Record{Topic: topic, Partition: partition, Value: []byte("x")}, nil)
	}
	if err := cl.Flush(testkit.Context(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
}

// MustProduce writes records, and waits for their acknowledgement.
func MustProduce(t *testing.T, client *kgo.Client, records ...*kgo.Record) {
	t.Helper()
	if err := client.ProduceSync(testkit.Context(t, time.Minute), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// Fill produces records of 4 KB: "record 0 …", "record 1 …" and so on.
func Fill(t *testing.T, client *kgo.Client, topic string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		r := &kgo.Record{Topic: topic, Value: fmt.Appendf(nil, "record %d %s", i, strings.Repeat("x", 4000)), Timestamp: time.UnixMilli(int64(1000 * i))}
		client.Produce(t.Context(), r, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("produce %d: %v", i, err)
			}
		})
	}
	if err := client.Flush(testkit.Context(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
}

// PollQueue returns the first records that a member gets. Another poll would accept them.
func PollQueue(t *testing.T, member *kgo.Client, want int) (records []*kgo.Record) {
	t.Helper()
	for ctx := testkit.Context(t, time.Minute); len(records) == 0 && ctx.Err() == nil; {
		records = member.PollFetches(ctx).Records()
	}
	if len(records) != want {
		t.Fatalf("%d records, want %d", len(records), want)
	}
	return records
}
