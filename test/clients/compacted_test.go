//go:build integration

package clients

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

// largeValue is the size of a value of which two do not fit into a segment.
const largeValue = 600_000

// compacted creates the topic PREFIX-compacted, and waits until compaction has finished with it. It
// returns the records that remain, as KEY:SIZE; the size of a tombstone is -1.
//
// The topic has several segments, with tombstones and with committed and aborted transactions. Each
// segment has empty batches in a row, in its middle and at its end, because compaction keeps the
// header of each producer's last batch. Erased records follow; see addErased.
func compacted(t *testing.T, addr, prefix string) (want []string) {
	t.Helper()
	const segments = 4
	ctx, topic := testkit.Context(t, 5*time.Minute), prefix+"-compacted"
	config := map[string]*string{
		"cleanup.policy": new("compact"), "segment.bytes": new("1048576"), "min.cleanable.dirty.ratio": new("0"),
	}
	options := []kgo.Opt{kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(kgo.NoCompression())}
	plain := client(t, addr, options...)
	must(kadm.NewClient(plain).CreateTopic(ctx, 1, 1, config, topic))(t)
	send := func(c *kgo.Client, key string, size int, stays bool) {
		t.Helper()
		r := &kgo.Record{Key: []byte(key)}
		if size >= 0 {
			r.Value = make([]byte, size)
		}
		must(c.ProduceSync(ctx, r).First())(t)
		if stays {
			want = append(want, keyAndSize(r))
		}
	}
	emptyBatches := func() {
		t.Helper()
		for range 3 {
			c := client(t, addr, options...)
			send(c, "busy", 1, false)
			c.Close()
		}
	}
	for i := range segments {
		send(plain, fmt.Sprint("large-", i), largeValue, true)
		send(plain, fmt.Sprint("deleted-", i), 2, false)
		transactional := client(t, addr, txntest.InTurn(i).Producer(fmt.Sprint(topic, "-", i), options...)...)
		for _, commit := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			if err := transactional.BeginTransaction(); err != nil {
				t.Fatal(err)
			}
			send(transactional, fmt.Sprint("committed-", commit, "-", i), 3, bool(commit))
			if err := transactional.EndTransaction(ctx, commit); err != nil {
				t.Fatal(err)
			}
		}
		emptyBatches()
		send(plain, fmt.Sprint("deleted-", i), -1, true)
		emptyBatches()
	}
	send(plain, "large", largeValue, true)
	send(plain, "busy", 4, true)
	send(plain, "last", largeValue, true)
	for got := []string(nil); !slices.Equal(got, want); time.Sleep(100 * time.Millisecond) {
		got = readCompacted(t, ctx, addr, topic, kgo.ReadUncommitted(), want)
	}
	return addErased(t, ctx, addr, topic, want)
}

// compactedEnv is like compacted with addLateRecord, but returns the environment variable for a
// client's program.
func compactedEnv(t *testing.T, addr, prefix string) []string {
	t.Helper()
	want := addLateRecord(t, addr, prefix+"-compacted", compacted(t, addr, prefix))
	return []string{"COMPACTED=" + strings.Join(want, " ")}
}

func keyAndSize(r *kgo.Record) string {
	if r.Value == nil {
		return string(r.Key) + ":-1"
	}
	return fmt.Sprintf("%s:%d", r.Key, len(r.Value))
}

// readCompacted reads such a topic up to the last of the wanted records.
func readCompacted(
	t *testing.T, ctx context.Context, addr, topic string, level kgo.IsolationLevel, want []string,
) (got []string) {
	t.Helper()
	c := client(t, addr, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level))
	defer c.Close()
	for len(got) == 0 || got[len(got)-1] != want[len(want)-1] {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("%s has not been compacted, or cannot be read after %q: %v", topic, got, err)
		}
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, keyAndSize(r)) })
	}
	return got
}
