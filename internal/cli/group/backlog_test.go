package group

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cli/fetch"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/txntest"
)

// fakeLog has batches whose record at offset n has the timestamp n.
type fakeLog struct {
	batches []record.Batch
	aborted []record.Aborted
	records []int64 // the offsets that a read_committed consumer gets
	end     int64
	sent    map[kafka.Offset]int // how often each batch was fetched
}

func (l *fakeLog) append(b record.Batch) {
	b.SetBaseOffset(kafka.Offset(l.end))
	l.batches = append(l.batches, b)
	l.end = int64(b.NextOffset())
}

// transactionLog returns a log in which one producer commits and aborts at random.
func transactionLog(r *rand.Rand) *fakeLog {
	l := &fakeLog{sent: map[kafka.Offset]int{}}
	var producers txntest.Batches
	for range 40 {
		first, b := l.end, record.NewBuilder()
		producers.Join(b, 1)
		how := []record.ControlType{record.ControlCommit, record.ControlAbort}[r.IntN(2)]
		for i := range 1 + r.Int64N(5) {
			b.Add(first+i, nil, make([]byte, 1000))
			if how == record.ControlCommit {
				l.records = append(l.records, first+i)
			}
		}
		l.append(b.Build())
		if how == record.ControlAbort {
			l.aborted = append(l.aborted,
				record.Aborted{ProducerID: 1, FirstOffset: kafka.Offset(first), LastOffset: kafka.Offset(l.end)})
		}
		l.append(producers.End(1, how, 1))
	}
	return l
}

func (l *fakeLog) fetch(c *fetch.Cursor) *kmsg.FetchResponseTopicPartition {
	got := &kmsg.FetchResponseTopicPartition{HighWatermark: l.end, LastStableOffset: l.end}
	for _, b := range l.batches {
		if int64(b.NextOffset()) > c.Next && len(got.RecordBatches) < int(c.Size) {
			got.RecordBatches = append(got.RecordBatches, b...)
			l.sent[b.BaseOffset()]++
		}
	}
	for _, a := range l.aborted {
		if int64(a.LastOffset) >= c.Next {
			row := abortedRow{ProducerID: int64(a.ProducerID), FirstOffset: int64(a.FirstOffset)}
			got.AbortedTransactions = append(got.AbortedTransactions, row)
		}
	}
	return got
}

func TestBacklogsShareResponses(t *testing.T) {
	for seed := range uint64(20) {
		l := transactionLog(rand.New(rand.NewPCG(seed, 0)))
		var all []*backlog
		for from := range l.end {
			all = append(all, newBacklog(fetch.TopicPartition{}, fetch.Stretch{Next: from, End: l.end}))
		}
		for i, b := range all {
			b.later = all[i+1:]
			for !b.Done {
				if err := b.Take(l.fetch(&b.Cursor), b.Next); err != nil {
					t.Fatal(err)
				}
			}
			at, _ := slices.BinarySearch(l.records, int64(i))
			left := l.records[at:]
			lag := l.end - int64(i) - b.tally.Skipped
			if lag != int64(len(left)) || lag > 0 && b.first.UnixMilli() != left[0] {
				t.Fatalf("seed %d, offset %d: lag %d from %v, want the records %v", seed, i, lag, b.first, left)
			}
		}
		for offset, n := range l.sent {
			if n > 1 {
				t.Fatalf("seed %d: the batch at %d was fetched %d times", seed, offset, n)
			}
		}
	}
}

func TestIncompleteAnswersAreLeftToKafka(t *testing.T) {
	g := groupDescription{TotalLag: 50}
	for p := range int32(5) {
		g.Partitions = append(g.Partitions, committedRow{GroupOffset: api.GroupOffset{Partition: p, End: 10, Lag: 10}})
	}
	now := time.UnixMilli(100_000)
	starts := kadm.ListedOffsets{"": {0: {Offset: 4}, 1: {}, 2: {}, 3: {Offset: 5}}}
	g.takeBacklogs([]api.GroupOffset{
		{Partition: 0, Offset: 4, End: 11, Lag: 6, LagSeconds: new(60.0)},
		{Partition: 1, End: 9, Lag: 9, LagSeconds: new(60.0)}, // from a follower
		{Partition: 2, End: 10, Lag: 10},
		{Partition: 3, Offset: 4, End: 10, Lag: 6, LagSeconds: new(60.0)}, // tiered
		{Partition: 4, Offset: 4, End: 10, Lag: 6, LagSeconds: new(60.0)}, // perhaps tiered
	}, starts, now)
	if p := g.Partitions[0]; g.TotalLag != 46 || p.Offset != 4 || now.Sub(*p.first) != time.Minute {
		t.Errorf("total %d, first partition %+v", g.TotalLag, p)
	}
	if left := g.unread(); len(left) != 4 {
		t.Errorf("%d partitions are left to read, want 4", len(left))
	}
}
