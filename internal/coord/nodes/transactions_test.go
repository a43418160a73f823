package nodes

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// clients creates clients of a node or a cluster.
type clients func(opts ...kgo.Opt) *kgo.Client

// TestTransactions checks that read_committed consumers get exactly the committed records, and that
// a group continues at the offsets of its last committed transaction.
func TestTransactions(t *testing.T) {
	t.Parallel()
	t.Run("one node", func(t *testing.T) {
		nodetest.RunWithBothProducers(t, func(t *testing.T) {
			n := nodetest.Start(t)
			transactions(t, func(opts ...kgo.Opt) *kgo.Client { return n.Client(t, opts...) })
		})
	})
	// Clients of Apache Kafka 3.9 send AddPartitionsToTxn. With those of 4.0, the broker adds
	// partitions; they still send topic names in Produce.
	for name, versions := range map[string]*kversion.Versions{"clients of 3.9": kversion.V3_9_0(), "clients of 4.0": kversion.V4_0_0()} {
		nodetest.Sub(t, name, func(t *testing.T) {
			n := nodetest.Start(t)
			transactions(t, func(opts ...kgo.Opt) *kgo.Client { return n.Client(t, append(opts, kgo.MaxVersions(versions))...) })
		})
	}
	t.Run("three nodes", func(t *testing.T) {
		nodetest.RunWithBothProducers(t, func(t *testing.T) { transactions(t, nodetest.NewCluster(t, 3).Client) })
	})
}

func transactions(t *testing.T, client clients) {
	ctx := testkit.Context(t, time.Minute)
	admin := client()
	defer admin.Close()
	for _, topic := range []string{"in", "out"} {
		if _, err := kadm.NewClient(admin).CreateTopic(ctx, 4, -1, nil, topic); err != nil {
			t.Fatal(err)
		}
	}
	p := client(kgo.TransactionalID("writer"), kgo.DefaultProduceTopic("in"))
	defer p.Close()
	var want []string
	for i := range 10 {
		if err := p.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		commit := kgo.TransactionEndTry(i%3 != 2)
		for j := range 20 {
			value := fmt.Sprintf("%d-%d", i, j)
			p.Produce(ctx, &kgo.Record{Value: []byte(value)}, func(_ *kgo.Record, err error) {
				if err != nil {
					t.Errorf("produce %s: %v", value, err)
				}
			})
			if commit {
				want = append(want, value)
			}
		}
		if err := p.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		if err := p.EndTransaction(ctx, commit); err != nil {
			t.Fatalf("end transaction %d: %v", i, err)
		}
	}
	copyRecords(t, ctx, client, len(want))
	r := client(kgo.ConsumeTopics("out"), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer r.Close()
	var got []string
	for len(got) < len(want) {
		fetches := r.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			t.Fatalf("after %d of %d records: %v", len(got), len(want), err)
		}
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("consumed %v, want %v", got, want)
	}
}

// copyRecords copies count records from "in" to "out" exactly once. The first member of the group
// aborts a transaction, and a second one continues.
func copyRecords(t *testing.T, ctx context.Context, client clients, count int) {
	t.Helper()
	for done, round := 0, 0; done < count; round++ {
		s, err := newSession(client, fmt.Sprint("copier-", round%2))
		if err != nil {
			t.Fatal(err)
		}
		for done < count {
			fetches := s.PollFetches(ctx)
			if err := fetches.Err0(); err != nil {
				t.Fatalf("after %d of %d copies: %v", done, count, err)
			}
			if err := s.Begin(); err != nil {
				t.Fatal(err)
			}
			n := 0
			fetches.EachRecord(func(r *kgo.Record) {
				n++
				s.Produce(ctx, &kgo.Record{Topic: "out", Value: r.Value}, nil)
			})
			abort := round == 0 && n > 0
			ok, err := s.End(ctx, kgo.TransactionEndTry(!abort))
			if err != nil {
				t.Fatalf("end: %v", err)
			}
			if ok {
				done += n
			}
			if abort {
				break
			}
		}
		s.Close()
	}
}

func newSession(client clients, id string) (*kgo.GroupTransactSession, error) {
	c := client()
	opts := c.Opts()
	c.Close()
	return kgo.NewGroupTransactSession(append(opts, kgo.TransactionalID(id), kgo.ConsumerGroup("copiers"), kgo.ConsumeTopics("in"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
}

// TestOrderOfAbortedTransactions checks that Fetch returns aborted transactions sorted by first
// offset, as clients expect, and not by their end.
func TestOrderOfAbortedTransactions(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		n := nodetest.Start(t)
		ctx := testkit.Context(t, time.Minute)
		admin := n.Client(t)
		defer admin.Close()
		if _, err := kadm.NewClient(admin).CreateTopic(ctx, 1, -1, nil, "t"); err != nil {
			t.Fatal(err)
		}
		var open []*kgo.Client
		for _, id := range []string{"first", "second"} {
			p := n.Client(t, kgo.TransactionalID(id), kgo.DefaultProduceTopic("t"))
			defer p.Close()
			if err := p.BeginTransaction(); err != nil {
				t.Fatal(err)
			}
			if err := p.ProduceSync(ctx, kgo.StringRecord(id)).FirstErr(); err != nil {
				t.Fatal(err)
			}
			open = append(open, p)
		}
		for _, p := range slices.Backward(open) {
			if err := p.EndTransaction(ctx, kgo.TryAbort); err != nil {
				t.Fatal(err)
			}
		}
		end, err := kadm.NewClient(admin).ListEndOffsets(ctx, "t")
		if err != nil {
			t.Fatal(err)
		}
		reader := n.Client(t, kgo.MaxVersions(kversion.V2_8_0())) // whose Fetch has topic names
		defer reader.Close()
		var aborted []int64
		for ctx.Err() == nil {
			req := kmsg.NewPtrFetchRequest()
			req.ReplicaID, req.MaxBytes, req.IsolationLevel, req.SessionEpoch = -1, 1<<20, 1, -1
			topic, p := kmsg.NewFetchRequestTopic(), kmsg.NewFetchRequestTopicPartition()
			topic.Topic, p.PartitionMaxBytes = "t", 1<<20
			topic.Partitions = append(topic.Partitions, p)
			req.Topics = append(req.Topics, topic)
			resp, err := req.RequestWith(ctx, reader)
			if err != nil {
				t.Fatal(err)
			}
			got := resp.Topics[0].Partitions[0]
			if last, _ := end.Lookup("t", 0); got.LastStableOffset < max(4, last.Offset) {
				continue // the markers are not written yet
			}
			for _, a := range got.AbortedTransactions {
				aborted = append(aborted, a.FirstOffset)
			}
			break
		}
		if !slices.Equal(aborted, []int64{0, 1}) {
			t.Errorf("first offsets of the aborted transactions: %v, want 0 and 1", aborted)
		}
	})
}
