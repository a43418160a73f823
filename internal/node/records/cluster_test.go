package records

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/txntest"
)

// cluster answers ListOffsets and Fetch from logs in memory. Partition p is on node p+1.
type cluster struct {
	t      *testing.T
	codecs *record.Codecs

	mu      sync.Mutex
	logs    []*testLog
	fetches int
	fetched int // bytes
	// before can answer in place of a node, or change the logs. It runs under mu.
	before func(node kafka.BrokerID, req kmsg.Request) error
}

type testLog struct {
	start, end kafka.Offset
	tieredTo   kafka.Offset // exclusive
	pending    int          // fetches of tiered offsets that time out
	inDoubt    bool         // damage hides the outcome of a transaction
	batches    []record.Batch
	aborted    []abortedRange
	records    []stored
	producers  txntest.Batches
}

type abortedRange struct {
	producer    kafka.ProducerID
	first, last kafka.Offset
}

// stored is what the model knows about a record.
type stored struct {
	partition int32
	offset    kafka.Offset
	timestamp int64
	aborted   bool
}

func (s stored) String() string { return fmt.Sprintf("%d@%d", s.partition, s.offset) }

func newCluster(t *testing.T, partitions int) *cluster {
	c := &cluster{codecs: new(record.Codecs), t: t}
	for range partitions {
		c.logs = append(c.logs, &testLog{})
	}
	return c
}

func (c *cluster) reader() *Reader {
	s := New(Options{Codecs: c.codecs, Clock: clock.System{}, HasRegistry: func() bool { return false }})
	return s.Reader(Topic{
		Name: "t", ID: kafka.TopicID{1}, Call: c.call, Leader: func(p int32) kafka.BrokerID { return kafka.BrokerID(p + 1) },
		LeaderEpoch: func(int32) kafka.LeaderEpoch { return 0 },
		Partitions: func() int32 {
			c.mu.Lock()
			defer c.mu.Unlock()
			return int32(len(c.logs))
		},
	})
}

// whole returns the range of all records.
func (c *cluster) whole(newest bool) *Range {
	g := &Range{Newest: newest, All: true, Since: NoTime, Until: NoTime}
	for p := range c.logs {
		g.Spans = append(g.Spans, Span{int32(p), Open, Open})
	}
	return g
}

// add appends a batch with a record for each timestamp. With a producer, it is transactional.
func (c *cluster) add(p int32, codec record.Codec, producer kafka.ProducerID, valueBytes int, timestamps ...int64) {
	l, b := c.logs[p], record.NewBuilder()
	if b.Codec = codec; producer > 0 {
		l.producers.Join(b, producer)
	}
	for i, at := range timestamps {
		s := stored{partition: p, offset: l.end + kafka.Offset(i), timestamp: at}
		b.Add(at, []byte(s.String()), make([]byte, valueBytes))
		l.records = append(l.records, s)
	}
	batch, err := b.AppendTo(nil, c.codecs)
	if err != nil {
		c.t.Fatal(err)
	}
	l.append(batch)
}

func (l *testLog) append(b record.Batch) {
	b.SetBaseOffset(l.end)
	l.batches, l.end = append(l.batches, b), b.NextOffset()
}

// finish ends the transaction that a producer has begun at an offset.
func (l *testLog) finish(producer kafka.ProducerID, first kafka.Offset, how record.ControlType) {
	if how == record.ControlAbort {
		l.aborted = append(l.aborted, abortedRange{producer, first, l.end})
		for _, b := range l.batches {
			for i, s := range l.records {
				if b.ProducerID() == producer && s.offset >= max(first, b.BaseOffset()) && s.offset <= b.LastOffset() {
					l.records[i].aborted = true
				}
			}
		}
	}
	l.append(l.producers.End(producer, how, 0))
}

// fill writes batches of all codecs, interleaved transactions and gaps. Timestamps mostly rise.
func (c *cluster) fill(random *rand.Rand) {
	for p, l := range c.logs {
		open, now := map[kafka.ProducerID]kafka.Offset{}, int64(1000)
		end := func(id kafka.ProducerID) {
			if first, ok := open[id]; ok {
				l.finish(id, first, record.ControlType(random.IntN(2)))
				delete(open, id)
			}
		}
		for range random.IntN(25) {
			switch id := kafka.ProducerID(random.IntN(3)); random.IntN(8) {
			case 0:
				l.end += kafka.Offset(1 + random.IntN([]int{3, 100_000_000}[random.IntN(2)]))
			case 1, 2:
				end(id)
			default:
				if _, ok := open[id]; !ok && id > 0 {
					open[id] = l.end
				}
				timestamps := make([]int64, 1+random.IntN(6))
				for i := range timestamps {
					now += int64(random.IntN(8) - 2)
					timestamps[i] = now
				}
				c.add(int32(p), record.Codec(random.IntN(5)), id, []int{0, 50, 6000}[random.IntN(3)], timestamps...)
			}
		}
		end(1)
		end(2)
		if n := len(l.records); n > 0 && random.IntN(3) == 0 {
			l.start = l.records[random.IntN(n)].offset // may be inside a batch
		}
	}
}

// expected returns the records of a range as a plain merge of its partitions does.
func (c *cluster) expected(g *Range, uncommitted bool) (names []string) {
	var queues [][]stored
	for _, span := range g.Spans {
		l := c.logs[span.Partition]
		from, to := max(span.From, l.start), l.end
		if span.To != Open {
			to = span.To
		}
		if g.Since != NoTime {
			from = l.offsetAt(g.Since, l.end)
		}
		if g.Until != NoTime {
			to = l.offsetAt(g.Until, l.end)
		}
		queue := slices.DeleteFunc(slices.Clone(l.records), func(s stored) bool {
			return s.offset < from || s.offset >= to || s.aborted && !uncommitted
		})
		if g.Newest {
			slices.Reverse(queue)
		}
		queues = append(queues, queue)
	}
	for {
		best := -1
		for i, q := range queues {
			if len(q) > 0 && (best < 0 || q[0].timestamp != queues[best][0].timestamp && q[0].timestamp > queues[best][0].timestamp == g.Newest) {
				best = i
			}
		}
		if best < 0 {
			return names
		}
		names, queues[best] = append(names, queues[best][0].String()), queues[best][1:]
	}
}

func (l *testLog) offsetAt(timestamp int64, none kafka.Offset) kafka.Offset {
	for _, s := range l.records {
		if s.offset >= l.start && s.timestamp >= timestamp {
			return s.offset
		}
	}
	return none
}

func (c *cluster) call(_ context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.before != nil {
		if err := c.before(node, req); err != nil {
			return nil, err
		}
	}
	if int(node) > len(c.logs) {
		return nil, kafka.ErrUnknownTopicID
	}
	l := c.logs[node-1]
	if fetch, ok := req.(*kmsg.FetchRequest); ok {
		c.fetches++
		answer := l.fetch(&fetch.Topics[0].Partitions[0], fetch.IsolationLevel == 1)
		c.fetched += len(answer.RecordBatches)
		answer.Partition = fetch.Topics[0].Partitions[0].Partition
		topic := kmsg.FetchResponseTopic{TopicID: fetch.Topics[0].TopicID, Partitions: []kmsg.FetchResponseTopicPartition{answer}}
		return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{topic}}, nil
	}
	asked := req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0]
	offset, special := map[int64]kafka.Offset{latest: l.end, earliest: l.start}[asked.Timestamp]
	if !special {
		offset = l.offsetAt(asked.Timestamp, -1)
	}
	answer := kmsg.ListOffsetsResponseTopicPartition{Partition: asked.Partition, Offset: int64(offset)}
	topic := kmsg.ListOffsetsResponseTopic{Topic: req.(*kmsg.ListOffsetsRequest).Topics[0].Topic}
	topic.Partitions = append(topic.Partitions, answer)
	return &kmsg.ListOffsetsResponse{Topics: []kmsg.ListOffsetsResponseTopic{topic}}, nil
}

func (l *testLog) fetch(asked *kmsg.FetchRequestTopicPartition, committed bool) kmsg.FetchResponseTopicPartition {
	answer := kmsg.FetchResponseTopicPartition{HighWatermark: int64(l.end), LastStableOffset: int64(l.end)}
	from, next := kafka.Offset(asked.FetchOffset), kafka.NoOffset
	if from < l.start || from > l.end {
		answer.ErrorCode = kafka.ErrOffsetOutOfRange.Code
		return answer
	}
	if committed && l.inDoubt {
		answer.ErrorCode = kafka.ErrCorruptMessage.Code
		return answer
	}
	if from < l.tieredTo && l.pending > 0 {
		l.pending, answer.ErrorCode = l.pending-1, kafka.ErrRequestTimedOut.Code
		return answer
	}
	for _, b := range l.batches {
		if b.LastOffset() < from {
			continue
		}
		if size := len(answer.RecordBatches); size > 0 && size+len(b) > int(asked.PartitionMaxBytes) {
			break
		}
		answer.RecordBatches, next = append(answer.RecordBatches, b...), b.NextOffset()
	}
	for _, a := range l.aborted {
		if committed && a.last >= from && a.first < next {
			answer.AbortedTransactions = append(answer.AbortedTransactions,
				kmsg.FetchResponseTopicPartitionAbortedTransaction{ProducerID: int64(a.producer), FirstOffset: int64(a.first)})
		}
	}
	return answer
}

// namesOf returns the keys of records, which must name their places.
func namesOf(t *testing.T, records []api.Record) (names []string) {
	t.Helper()
	for _, r := range records {
		if place := (stored{partition: r.Partition, offset: r.Offset}).String(); *r.Key != place {
			t.Errorf("record %s has the key of %s", place, *r.Key)
		}
		names = append(names, *r.Key)
	}
	return names
}
