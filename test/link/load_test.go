//go:build integration

package link

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/txntest"
)

var codecs = []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()}

// padding makes compression worthwhile; clients send other batches uncompressed.
var padding = strings.Repeat(" padding", 20)

// load writes "plain", "compacted", "transactions" and "balances" in all codecs. Each value is
// unique. Some records of the compacted topics are tombstones, and some transactions are aborted.
// The transactional producers are of both kinds.
type load struct {
	rounds   atomic.Int64
	stopping atomic.Bool
	running  sync.WaitGroup

	mu sync.Mutex
	// copies is how often a value of "plain" or "transactions" must be there for read_committed.
	// Values with an unknown outcome are missing.
	copies map[string]int
}

func (l *load) start(t *testing.T, addrs []string, name string) {
	l.stopping.Store(false)
	t.Cleanup(l.stop)
	for i, codec := range codecs {
		l.running.Go(func() { l.write(t, addrs, fmt.Sprintf("%s plain %d", name, i), "plain", "compacted", codec, nil) })
		l.running.Go(func() {
			l.write(t, addrs, fmt.Sprintf("%s txn %d", name, i), "transactions", "balances", codec, txntest.InTurn(i).Producer(fmt.Sprint("txn-", i)))
		})
	}
}

func (l *load) stop() {
	l.stopping.Store(true)
	l.running.Wait()
}

// await waits until the writers have made progress.
func (l *load) await(t *testing.T, rounds int64) {
	t.Helper()
	want := l.rounds.Load() + rounds
	eventually(t, "the load makes progress", func(context.Context) error {
		if missing := want - l.rounds.Load(); missing > 0 {
			return fmt.Errorf("%d rounds are missing", missing)
		}
		return nil
	})
}

// write begins with a new client after each error. It ends after a round that has succeeded.
func (l *load) write(t *testing.T, addrs []string, name, topic, compacted string, codec kgo.CompressionCodec, transactional []kgo.Opt) {
	opts := append([]kgo.Opt{kgo.ProducerBatchCompression(codec), kgo.WithContext(t.Context())}, transactional...)
	cl := client(t, addrs, opts...)
	for round := 0; t.Context().Err() == nil; round++ {
		began := time.Now()
		var records []*kgo.Record
		for i := range 60 {
			r := &kgo.Record{Topic: topic, Key: fmt.Append(nil, rand.IntN(200)), Value: fmt.Append(nil, name, " ", round, i, padding),
				Headers: []kgo.RecordHeader{{Key: "writer", Value: []byte(name)}}}
			if i%2 == 0 {
				if r.Topic = compacted; i%10 == 0 {
					r.Value = nil
				}
			}
			records = append(records, r)
		}
		commit := transactional == nil || round%3 != 1
		if err := send(t.Context(), cl, transactional != nil, commit, records); err != nil {
			cl.Close()
			cl = client(t, addrs, opts...)
		} else {
			l.note(records, topic, commit)
			if l.rounds.Add(1); l.stopping.Load() {
				break
			}
		}
		time.Sleep(min(max(300*time.Millisecond, time.Since(began)), 3*time.Second)) // leave time for the others
	}
	cl.Close()
}

func send(ctx context.Context, cl *kgo.Client, transactional, commit bool, records []*kgo.Record) error {
	if !transactional {
		return cl.ProduceSync(ctx, records...).FirstErr()
	}
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	return cl.EndTransaction(ctx, kgo.TransactionEndTry(commit))
}

func (l *load) note(records []*kgo.Record, topic string, committed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range records {
		if r.Topic == topic {
			if l.copies[string(r.Value)] = 0; committed {
				l.copies[string(r.Value)] = 1
			}
		}
	}
}

// check demands each acknowledged value once, and no aborted one.
func (l *load) check(t *testing.T, what string, records []*kgo.Record) {
	t.Helper()
	got := map[string]int{}
	for _, r := range records {
		got[string(r.Value)]++
	}
	for value, want := range l.copies {
		if got[value] != want {
			t.Fatalf("%s: %.30q is there %d times, want %d", what, value, got[value], want)
		}
	}
	step(t, "%s: %d records, each once", what, len(records))
}

// consume reads "plain" and "transactions" as a member of a group until stop, which commits the
// position and returns the records. await waits until there are so many.
func consume(t *testing.T, addrs []string) (await func(int), stop func() []*kgo.Record) {
	cl := client(t, addrs, kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("plain", "transactions"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.AutoCommitInterval(time.Second), kgo.SessionTimeout(5*time.Minute))
	ctx, cancel := context.WithCancel(t.Context())
	var records []*kgo.Record
	var count atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		next := map[string]int64{} // a member that joins again repeats what it has not committed
		for ctx.Err() == nil {
			for r := range cl.PollFetches(ctx).RecordsAll() {
				if at := fmt.Sprint(r.Topic, r.Partition); r.Offset >= next[at] {
					records, next[at] = append(records, r), r.Offset+1
					count.Add(1)
				}
			}
		}
	})
	await = func(n int) {
		eventually(t, "the group has read its records", func(context.Context) error {
			if got := int(count.Load()); got < n {
				return fmt.Errorf("%d of %d", got, n)
			}
			return nil
		})
	}
	return await, func() []*kgo.Record {
		cancel()
		running.Wait()
		eventually(t, "the group has committed", func(ctx context.Context) error { return cl.CommitRecords(ctx, records...) })
		cl.Close()
		return records
	}
}
