package producer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

// RecordsMax is the number of records that a request may have.
const RecordsMax = 100_000

// bytesMax limits the records of a request in memory.
const bytesMax = 64 << 20

// Size adds up the memory that a request's records take. That can far exceed the size of the
// request, because query parameters and schema defaults are repeated in each record.
type Size struct {
	Memory memory.Limit // lowers bytesMax
	Claim  Claim
	bytes  int64
	count  int64
}

// Claim is a request's share of the node's memory for records.
type Claim interface {
	// Grow may wait until the request can have that many bytes in all.
	Grow(totalBytes int64)
	// Release gives all of them back.
	Release()
}

// overheadBytes is the memory for a record beside its content: its place in lists that grow, its
// result, and that result in a response.
const overheadBytes = 500

// headerBytes is the size of a record.Header.
const headerBytes = 40

// Add adds a record, and may wait for memory. It returns MESSAGE_TOO_LARGE once the records are too
// large for one request.
func (s *Size) Add(r *Record) error {
	s.bytes += int64(sizeOf(r) + headerBytes*len(r.Headers))
	s.count++
	return s.Admit(0)
}

// Admit is like Add for a record that is still being read, and has that many headers so far.
func (s *Size) Admit(headers int) error {
	if most := s.Memory.Scale(bytesMax); s.bytes+int64(headerBytes*headers) > most {
		return kafka.ErrMessageTooLarge.With(
			"the records have more than %d MiB as they would be stored; send them in several requests", most>>20)
	}
	s.Expect(headers)
	return nil
}

// Expect is like Admit, without the limit.
func (s *Size) Expect(headers int) {
	const copies = 2 // of a list that grows
	s.Claim.Grow(s.bytes + s.count*overheadBytes + int64(copies*headerBytes*headers))
}

// With the partition AnyPartition, a record's key decides where it goes.
const AnyPartition = -1

// Record is a record to produce. Its offset and sequence number are ignored.
type Record struct {
	record.Record
	Partition int32 // a partition number, or AnyPartition
}

// Result is the outcome for one record.
type Result struct {
	Partition int32
	Offset    kafka.Offset // kafka.NoOffset after an error, and for a duplicate
	Timestamp int64        // as stored, in milliseconds since 1970
	// Err is nil if the record is durable on all in-sync replicas. Otherwise it is a *kafka.Error,
	// and the record was not written unless Unknown is set.
	Err error
	// Unknown says that the record may have been written in spite of Err.
	Unknown bool
	// Duplicate says that the topic already has the record, which was therefore not stored again.
	Duplicate bool
}

// Request is a list of records for one topic.
type Request struct {
	Topic   string
	Records []Record
	// Partitioner places the records that have a key and AnyPartition. It must not be Auto.
	Partitioner Partitioner
	// Create asks to create the topic if it is missing, under the same conditions as for a Kafka
	// producer with the client's permissions.
	Create bool
	// DryRun lets the leaders check the records as they would for an append, and writes nothing.
	DryRun bool
	// Copies are stored even if the topic has records with their IDs (chronik.dedup.header).
	Copies bool
}

// Cluster is the cluster as one client sees it.
type Cluster interface {
	Self() kafka.BrokerID
	Image() *metadata.Image
	// Require returns an error unless the client has a permission.
	Require(o acl.Operation, resource acl.Resource, name string) error
	// Call runs a Kafka request on a node. The errors peer.ErrNotSent and THROTTLING_QUOTA_EXCEEDED
	// prove that the request has not run.
	Call(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error)
	// BatchBytes returns the max.message.bytes of a topic.
	BatchBytes(t *metadata.Topic) int
}

// Producer produces records for any number of clients. It is safe for concurrent use.
type Producer struct {
	Clock clock.Clock

	mu struct {
		contain.Mutex
		idle []kafka.Producer // producer IDs that are not in use, each with its next unused epoch
	}
}

// Produce writes records, and returns a result for each, in their order. With an error, nothing was
// written. The records of a partition keep their order: once a record fails, the later ones are not
// sent, unless the failure was caused by that record's content.
func (p *Producer) Produce(ctx context.Context, c Cluster, req Request) ([]Result, error) {
	if err := c.Require(acl.Write, acl.Topic, req.Topic); err != nil {
		return nil, err
	}
	topic, err := findTopic(ctx, c, req)
	if err != nil {
		return nil, err
	}
	results, err := assign(topic, req.Records, req.Partitioner)
	if err != nil || len(results) == 0 {
		return results, err
	}
	d := delivery{cluster: c, clock: p.Clock, topic: topic, records: req.Records, results: results, dryRun: req.DryRun}
	d.copies = req.Copies
	if !req.DryRun {
		if d.id, err = p.take(ctx, c); err != nil {
			return nil, err
		}
		defer p.release(d.id)
	}
	d.run(ctx)
	return results, nil
}

// findTopic returns the topic of a request. A Metadata request waits for a topic that was created
// through another node a moment ago.
func findTopic(ctx context.Context, c Cluster, req Request) (*metadata.Topic, error) {
	if t := c.Image().Topic(req.Topic); t != nil {
		return t, nil
	}
	if err := kafka.CheckTopicName(req.Topic); err != nil {
		return nil, err
	}
	ask := kmsg.NewPtrMetadataRequest()
	ask.Topics = []kmsg.MetadataRequestTopic{{Topic: &req.Topic}}
	ask.AllowAutoTopicCreation = req.Create && !req.DryRun && !kafka.IsInternalTopic(req.Topic)
	resp, err := c.Call(ctx, c.Self(), ask)
	if t := c.Image().Topic(req.Topic); t != nil {
		return t, nil
	}
	if err == nil && resp.(*kmsg.MetadataResponse).Topics[0].ErrorCode != kafka.ErrLeaderNotAvailable.Code {
		return nil, kafka.ErrUnknownTopicOrPartition.With("there is no topic %s; create it first", req.Topic)
	}
	return nil, kafka.ErrLeaderNotAvailable.With("this node knows no topic %s, and reaches no controller", req.Topic)
}

// assign chooses each record's partition, and returns the initial results. Records without a key
// share one partition, which keeps them in one batch and in order.
func assign(topic *metadata.Topic, records []Record, partitioner Partitioner) ([]Result, error) {
	count := int32(topic.Partitions.Len())
	results := make([]Result, len(records))
	keyless := rand.Int32N(count)
	for range count {
		if topic.Partitions.At(keyless).Leader != kafka.NoLeader {
			break
		}
		keyless = (keyless + 1) % count
	}
	for i := range records {
		r := &records[i]
		partition := r.Partition
		switch {
		case partition == AnyPartition && r.Key == nil:
			partition = keyless
		case partition == AnyPartition:
			partition = partitioner.Partition(r.Key, count)
		case partition < 0 || partition >= count:
			return nil, &PartitionError{Topic: topic.Name, Partition: partition, Count: count}
		}
		results[i] = Result{Partition: partition, Offset: kafka.NoOffset, Timestamp: r.Timestamp}
	}
	return results, nil
}

// PartitionError refuses a request that names a partition which the topic does not have.
type PartitionError struct {
	Topic            string
	Partition, Count int32
}

func (e *PartitionError) Error() string { return e.Unwrap().Error() }

func (e *PartitionError) Unwrap() error {
	return kafka.ErrUnknownTopicOrPartition.With("topic %s has no partition %d, only 0 to %d",
		e.Topic, e.Partition, e.Count-1)
}

// take returns a producer ID and an epoch that were never used together.
func (p *Producer) take(ctx context.Context, c Cluster) (kafka.Producer, error) {
	p.mu.Lock()
	if n := len(p.mu.idle); n > 0 {
		id := p.mu.idle[n-1]
		p.mu.idle = p.mu.idle[:n-1]
		p.mu.Unlock()
		return id, nil
	}
	p.mu.Unlock()
	resp, err := c.Call(ctx, c.Self(), kmsg.NewPtrInitProducerIDRequest())
	if err == nil {
		r := resp.(*kmsg.InitProducerIDResponse)
		if err = kafka.ByCode(r.ErrorCode); err == nil {
			return kafka.Producer{ID: kafka.ProducerID(r.ProducerID), Epoch: kafka.ProducerEpoch(r.ProducerEpoch)}, nil
		}
	}
	return kafka.Producer{}, kafka.ErrLeaderNotAvailable.With("cannot get a producer ID from the controller: %v", err)
}

func (p *Producer) release(id kafka.Producer) {
	if id.Epoch++; id.Epoch == math.MaxInt16 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.idle = append(p.mu.idle, id)
}

// DuplicatesNote says how many acknowledged records were not stored.
func DuplicatesNote(duplicates, records int64) string {
	if records == 1 {
		return "the record was a duplicate, and was not stored again (chronik.dedup.header)"
	}
	were := "were duplicates, and were"
	if duplicates == 1 {
		were = "was a duplicate, and was"
	}
	return fmt.Sprintf("%d of %d records %s not stored again (chronik.dedup.header)", duplicates, records, were)
}

// Summary returns an error that describes the failures among results; nil if there are none. Its
// code comes from the first record whose outcome is unknown, or else from the first failure.
func Summary(results []Result, dryRun bool) error {
	first, failed, unknown := -1, 0, 0
	for i, r := range results {
		switch {
		case r.Unknown:
			if unknown++; unknown == 1 {
				first = i
			}
		case r.Err != nil:
			if failed++; first < 0 {
				first = i
			}
		}
	}
	if first < 0 {
		return nil
	}
	cause, _ := errors.AsType[*kafka.Error](results[first].Err)
	if len(results) == 1 {
		return cause
	}
	verb := "were"
	if dryRun {
		verb = "would be"
	}
	text := fmt.Sprintf("%d of %d records %s written", len(results)-failed-unknown, len(results), verb)
	if unknown > 0 {
		text += fmt.Sprintf(", and %d may have been", unknown)
	}
	return cause.With("%s; record %d: %s", text, first+1, *kafka.Message(cause))
}
