//go:build integration && linux

package compare

import (
	"bufio"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
	"chronik/internal/cli/bench"
)

// This file has clients whose requests cover many partitions, as those of Java's producer do for
// keyed records. They reuse their records and buffers, which leaves the two cores to the broker.

const (
	valueBytes   = 1000
	requestBytes = 1_000_000 // of values, which keeps a request within Java's max.request.size
	inFlight     = 5         // Java's max.in.flight.requests.per.connection
	fetchBytes   = 50 << 20  // Java's fetch.max.bytes
)

// fetchBuffer fits any fetch response. All consumers share it, because they take turns.
var fetchBuffer = sync.OnceValue(func() []byte { return make([]byte, fetchBytes+1<<20) })

// wire is a connection for requests in versions that are not flexible. One goroutine may send
// while another one receives.
type wire struct {
	net.Conn
	reader  *bufio.Reader
	out, in []byte
}

// dial returns a connection that lasts at most as long as the row.
func (s *side) dial() *wire {
	conn, err := net.Dial("tcp", s.brokers[0].addr)
	s.must(err)
	s.t.Cleanup(func() { conn.Close() })
	deadline, _ := s.ctx.Deadline()
	s.must(conn.SetDeadline(deadline))
	return &wire{Conn: conn, reader: bufio.NewReader(conn)}
}

func (w *wire) send(request kmsg.Request) error {
	w.out = append(w.out[:0], bench.Header(request.Key(), request.GetVersion())...)
	w.out = request.AppendTo(w.out)
	_, err := w.Write(bench.Sized(w.out))
	return err
}

// receive decodes the next response, whose records are valid until the next call.
func (w *wire) receive(response kmsg.Response) (err error) {
	const correlationIDBytes = 4
	if w.in, err = bench.ReadFrame(w.reader, w.in); err != nil {
		return err
	}
	return response.ReadFrom(w.in[correlationIDBytes:])
}

// wideProducer is an idempotent producer that sends one batch to each partition in turn.
type wideProducer struct {
	*wire
	batch     kmsg.RecordBatch
	request   kmsg.ProduceRequest
	sequences []int32 // by partition
	next      int     // partition
}

func (s *side) newWideProducer(topic string, partitions, first, batchRecords int) *wideProducer {
	p := &wideProducer{wire: s.dial(), sequences: make([]int32, partitions), next: first}
	var id kmsg.InitProducerIDResponse
	s.eventually("get a producer ID", func() error {
		err := bench.Call(p.Conn, p.reader, 1, kmsg.NewPtrInitProducerIDRequest(), &id)
		return errors.Join(err, kerr.ErrorForCode(id.ErrorCode))
	})
	p.batch = kmsg.RecordBatch{Magic: 2, PartitionLeaderEpoch: -1, ProducerID: id.ProducerID,
		NumRecords: int32(batchRecords), LastOffsetDelta: int32(batchRecords - 1)}
	value := make([]byte, valueBytes)
	for i := range batchRecords {
		rand.Read(value)
		p.batch.Records = appendRecord(p.batch.Records, kmsg.Record{OffsetDelta: int32(i), Value: value})
	}
	batches := make([]kmsg.ProduceRequestTopicPartition, min(partitions, requestBytes/valueBytes/batchRecords))
	p.request = kmsg.ProduceRequest{Version: 7, Acks: -1, TimeoutMillis: 120_000,
		Topics: []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: batches}}}
	return p
}

// produceUntil sends requests until end, and returns the number of records once all are
// acknowledged.
func (p *wideProducer) produceUntil(end time.Time) (records int, err error) {
	for waiting := 0; ; {
		if waiting < inFlight && time.Now().Before(end) {
			if err := p.sendNext(); err != nil {
				return records, err
			}
			waiting++
			continue
		}
		if waiting == 0 {
			return records, nil
		}
		response := kmsg.ProduceResponse{Version: p.request.Version}
		if err := p.receive(&response); err != nil {
			return records, err
		}
		waiting--
		for _, partition := range response.Topics[0].Partitions {
			if err := kerr.ErrorForCode(partition.ErrorCode); err != nil {
				return records, fmt.Errorf("produce to partition %d: %w", partition.Partition, err)
			}
			records += int(p.batch.NumRecords)
		}
	}
}

func (p *wideProducer) sendNext() error {
	p.batch.FirstTimestamp = time.Now().UnixMilli()
	p.batch.MaxTimestamp = p.batch.FirstTimestamp
	batches := p.request.Topics[0].Partitions
	for i := range batches {
		p.batch.FirstSequence = p.sequences[p.next]
		p.sequences[p.next] += p.batch.NumRecords
		batches[i].Partition = int32(p.next)
		batches[i].Records = encodeBatch(batches[i].Records, &p.batch)
		p.next = (p.next + 1) % len(p.sequences)
	}
	return p.send(&p.request)
}

// wideConsumer follows all partitions of a topic with Java's default limits, and reads only the
// headers of batches.
type wideConsumer struct {
	request        kmsg.FetchRequest
	records, bytes atomic.Int64 // since the start of the topic
}

func newWideConsumer(topic string, partitions int) *wideConsumer {
	c := &wideConsumer{}
	c.request = kmsg.FetchRequest{Version: 4, ReplicaID: -1, MaxWaitMillis: 500, MinBytes: 1, MaxBytes: fetchBytes,
		Topics: []kmsg.FetchRequestTopic{{Topic: topic}}}
	for p := range int32(partitions) {
		wanted := kmsg.FetchRequestTopicPartition{Partition: p, PartitionMaxBytes: 1 << 20}
		c.request.Topics[0].Partitions = append(c.request.Topics[0].Partitions, wanted)
	}
	return c
}

// follow fetches until it fails, which is what closing the connection is for.
func (c *wideConsumer) follow(w *wire) error {
	for {
		response := kmsg.FetchResponse{Version: c.request.Version}
		if err := w.send(&c.request); err != nil {
			return err
		}
		if err := w.receive(&response); err != nil {
			return err
		}
		for _, partition := range response.Topics[0].Partitions {
			if err := c.count(partition); err != nil {
				return fmt.Errorf("fetch from partition %d: %w", partition.Partition, err)
			}
		}
	}
}

func (c *wideConsumer) count(fetched kmsg.FetchResponseTopicPartition) error {
	offset := &c.request.Topics[0].Partitions[fetched.Partition].FetchOffset
	for rest := fetched.RecordBatches; len(rest) >= record.HeaderSize; {
		batch := record.Batch(rest)
		if batch.Size() > len(rest) { // a response may end within a batch
			break
		}
		if int64(batch.BaseOffset()) != *offset {
			return fmt.Errorf("a batch starts at offset %d, want %d", batch.BaseOffset(), *offset)
		}
		*offset = int64(batch.NextOffset())
		c.bytes.Add(int64(batch.Size()))
		c.records.Add(int64(batch.Count()))
		rest = rest[batch.Size():]
	}
	return kerr.ErrorForCode(fetched.ErrorCode)
}
