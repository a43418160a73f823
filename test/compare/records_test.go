//go:build integration && linux

package compare

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"
)

// orders are JSON values of about 200 bytes, which compress like those of an application.
var orders = sync.OnceValue(func() (values [][]byte) {
	random := rand.New(rand.NewPCG(1, 1))
	for i := range 4096 {
		values = append(values, fmt.Appendf(nil, `{"order":%d,"customer":"c-%d","status":"paid","currency":"EUR",`+
			`"items":[{"sku":"%x","count":%d,"price":%.2f}],"trace":"%x%x","address":{"city":"Springfield","street":"%d Main Street"}}`,
			i, random.IntN(1e5), random.Int32(), random.IntN(9), random.Float64()*100, random.Int64(), random.Int64(), random.IntN(999)))
	}
	return values
})

func order(topic string, i int) *kgo.Record {
	values := orders()
	return &kgo.Record{Topic: topic, Value: values[i%len(values)]}
}

// produce sends what next returns for 0, 1, 2 and so on, until that is nil. It returns the number
// of records once all are acknowledged.
func (s *side) produce(client *kgo.Client, next func(i int) *kgo.Record) (n int, err error) {
	var failure error
	var once sync.Once
	acknowledged := func(_ *kgo.Record, err error) {
		if err != nil {
			once.Do(func() { failure = err })
		}
	}
	for r := next(0); r != nil; r = next(n) {
		client.Produce(s.ctx, r, acknowledged)
		n++
	}
	if err := client.Flush(s.ctx); err != nil {
		return n, err
	}
	return n, failure
}

func (s *side) produceOrders(client *kgo.Client, topic string, n int) error {
	_, err := s.produce(client, func(i int) *kgo.Record {
		if i == n {
			return nil
		}
		return order(topic, i)
	})
	return err
}

// consume reads exactly n records. each may be nil.
func (s *side) consume(client *kgo.Client, n int, each func(*kgo.Record)) error {
	got := 0
	for got < n {
		fetches := client.PollFetches(s.ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("after %d of %d records: %w", got, n, err)
		}
		if each != nil {
			fetches.EachRecord(each)
		}
		got += fetches.NumRecords()
	}
	if got > n {
		return fmt.Errorf("%d records, want %d", got, n)
	}
	return nil
}

// together runs work for 0 to n-1 at the same time, and returns the first error.
func together(n int, work func(i int) error) error {
	var group errgroup.Group
	for i := range n {
		group.Go(func() error { return work(i) })
	}
	return group.Wait()
}

// batchRecords is the number of orders in a prebuilt batch of about 1 MB.
const batchRecords = 4300

// buildBatch encodes n orders. key may be nil.
func buildBatch(n int, key func(i int) []byte) []byte {
	return buildTimedBatch(n, key, time.Now().UnixMilli(), n)
}

// buildTimedBatch is like buildBatch. The timestamps begin at first, and rise after each perMilli
// records.
func buildTimedBatch(n int, key func(i int) []byte, first int64, perMilli int) []byte {
	last := first + int64((n-1)/perMilli)
	batch := kmsg.RecordBatch{Magic: 2, LastOffsetDelta: int32(n - 1), NumRecords: int32(n), FirstTimestamp: first, MaxTimestamp: last,
		PartitionLeaderEpoch: -1, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1}
	for i := range n {
		r := kmsg.Record{OffsetDelta: int32(i), TimestampDelta64: int64(i / perMilli), Value: order("", i).Value}
		if key != nil {
			r.Key = key(i)
		}
		batch.Records = appendRecord(batch.Records, r)
	}
	return encodeBatch(nil, &batch)
}

func appendRecord(records []byte, r kmsg.Record) []byte {
	r.Length = int32(len(r.AppendTo(nil)) - 1) // a length of 0 takes one byte
	return r.AppendTo(records)
}

// encodeBatch encodes a batch with its length and checksum, and overwrites buffer to do so.
func encodeBatch(buffer []byte, batch *kmsg.RecordBatch) []byte {
	const lengthAt, checksumAt = 8, 17 // each covers what follows it
	b := batch.AppendTo(buffer[:0])
	binary.BigEndian.PutUint32(b[lengthAt:], uint32(len(b)-lengthAt-4))
	binary.BigEndian.PutUint32(b[checksumAt:], crc32.Checksum(b[checksumAt+4:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// send appends a prebuilt batch to some partitions of the first broker, and returns its offset in
// each one that has accepted it.
func (s *side) send(client *kgo.Client, topic kadm.CreateTopicResponse, batch []byte, partitions ...int32) (map[int32]int64, error) {
	request := kmsg.NewPtrProduceRequest()
	request.Acks = -1
	request.TimeoutMillis = 60_000
	request.Topics = []kmsg.ProduceRequestTopic{{Topic: topic.Topic, TopicID: topic.ID}}
	for _, p := range partitions {
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, kmsg.ProduceRequestTopicPartition{Partition: p, Records: batch})
	}
	response, err := request.RequestWith(s.ctx, client.SeedBrokers()[0])
	if err != nil {
		return nil, err
	}
	offsets := map[int32]int64{}
	for _, t := range response.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode == 0 {
				offsets[p.Partition] = p.BaseOffset
			} else {
				err = kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	if len(offsets) != len(partitions) {
		return offsets, errors.Join(err, fmt.Errorf("%d of %d partitions have accepted a batch", len(offsets), len(partitions)))
	}
	return offsets, nil
}

// load appends the same batch of 1 MB to each partition of an empty topic so many times. It costs
// the client nearly nothing.
func (s *side) load(topic kadm.CreateTopicResponse, batches int) {
	const connections = 6
	partitions := int(topic.NumPartitions)
	batch := buildBatch(batchRecords, nil)
	s.must(together(connections, func(first int) error {
		client, err := s.connect(kgo.ProduceRequestTimeout(time.Minute))
		if err != nil {
			return err
		}
		defer client.Close()
		for i := first; i < partitions*batches && err == nil; i += connections {
			_, err = s.send(client, topic, batch, int32(i%partitions))
		}
		return err
	}))
	s.awaitRecords(topic.Topic, partitions, partitions*batches*batchRecords)
}
