package producer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/kafka/kafkaapi"
)

const (
	// deliveryMax is the time in which records must be acknowledged; longer than an election.
	deliveryMax = 20 * time.Second
	// callBytes is the size at which a Produce request is full. Larger requests would delay the
	// heartbeats that share the connection between nodes.
	callBytes = 1 << 20
	// attemptMax is how long a leader waits for its followers before the batch is sent again.
	attemptMax = 5 * time.Second
	// attemptGrace is the time for the leader's response after attemptMax.
	attemptGrace = 3 * time.Second
	// limitMin is the lowest cap on the records in a batch after a batch was rejected; see
	// queue.limit.
	limitMin = 256

	retryFirst, retryLongest = 10 * time.Millisecond, 500 * time.Millisecond
)

// delivery is the state of one call of Produce. It sends the records in rounds, each with at most
// one batch per partition.
type delivery struct {
	cluster Cluster
	clock   clock.Clock
	topic   *metadata.Topic
	id      kafka.Producer
	records []Record
	results []Result
	dryRun  bool // the leaders only check the batches; the producer ID is not used
	copies  bool // see Request.Copies
	begun   bool // an earlier round has had a result
}

// queue has the records of a partition that have no result yet.
type queue struct {
	partition int32
	waiting   []int // indexes of records, in order
	sequence  int32 // the sequence number of waiting[0]
	// batch is the number of records in the current batch; 0 if there is none. A batch is repeated
	// with exactly the same records, or else leaders would not recognize it.
	batch   int
	unknown bool  // an attempt may have appended the current batch
	cause   error // why the last attempt has failed
	// limit caps the records in new batches after a batch was rejected; 0 for no limit. A leader
	// names only the first few invalid records, so the rest of a large batch would be sent many
	// times.
	limit int
}

func (d *delivery) run(ctx context.Context) {
	deadline := d.clock.Now().Add(deliveryMax)
	queues := d.queues()
	for idle := 0; len(queues) > 0; {
		if d.round(ctx, queues) {
			idle, d.begun = 0, true
		} else {
			clock.Sleep(ctx, d.clock, pace.Backoff(retryFirst, retryLongest, min(idle, 16)))
			idle++
		}
		if ctx.Err() != nil || !d.clock.Now().Before(deadline) {
			for _, q := range queues {
				d.abandon(q)
			}
		}
		queues = slices.DeleteFunc(queues, func(q *queue) bool { return len(q.waiting) == 0 })
	}
}

func (d *delivery) queues() (queues []*queue) {
	byPartition := map[int32]*queue{}
	for i, r := range d.results {
		q := byPartition[r.Partition]
		if q == nil {
			q = &queue{partition: r.Partition}
			byPartition[r.Partition], queues = q, append(queues, q)
		}
		q.waiting = append(q.waiting, i)
	}
	return queues
}

// target is the key by which a round groups batches into requests.
type target struct {
	leader    kafka.BrokerID
	partition int32 // set only in a dry run, whose requests hold a single batch
}

// call is a Produce request to one leader.
type call struct {
	queues     []*queue
	partitions []kmsg.ProduceRequestTopicPartition
	bytes      int
	progress   bool
}

// round sends a request to each leader, and reports whether any record has got its result.
// Partitions that did not fit into a request go first in the next round, so that a stuck partition
// blocks no other.
func (d *delivery) round(ctx context.Context, queues []*queue) (progress bool) {
	img, batchBytes := d.cluster.Image(), min(d.cluster.BatchBytes(d.topic), callBytes)
	calls, skipped := map[target]*call{}, 0
	for i, q := range queues {
		p := img.Partition(d.topic.TopicPartition(q.partition))
		switch {
		case p == nil:
			q.cause = kafka.ErrUnknownTopicOrPartition.With("topic %s was deleted", d.topic.Name)
			d.abandon(q)
			continue
		case p.Leader == kafka.NoLeader:
			q.cause = kafka.ErrLeaderNotAvailable.With("%s-%d has no leader", d.topic.Name, q.partition)
			continue
		}
		to := target{leader: p.Leader}
		if d.dryRun {
			to.partition = q.partition
		}
		if calls[to] == nil {
			calls[to] = &call{}
		}
		c := calls[to]
		if c.bytes >= callBytes {
			queues[skipped], queues[i] = q, queues[skipped]
			skipped++
			continue
		}
		batch := d.build(q, batchBytes)
		c.queues, c.bytes = append(c.queues, q), c.bytes+len(batch)
		c.partitions = append(c.partitions, kmsg.ProduceRequestTopicPartition{Partition: q.partition, Records: batch})
	}
	var running contain.Group
	for to, c := range calls {
		running.Go(func() { d.send(ctx, to.leader, c) })
	}
	running.Wait()
	for _, c := range calls {
		progress = progress || c.progress
	}
	return progress
}

// sizeOf returns an upper bound of the size of a record in a batch.
func sizeOf(r *Record) int {
	const lengthMax, fixedMax = 5, 1 + 10 + 5*5 // attributes, timestamp and five numbers
	size := fixedMax + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += 2*lengthMax + len(h.Key) + len(h.Value)
	}
	return size
}

// build encodes the current batch of a partition's queue. Each attempt needs new memory, because a
// leader in this process changes the batch in place.
func (d *delivery) build(q *queue, batchBytes int) []byte {
	for size, begins := record.HeaderSize, q.batch == 0; begins && q.batch < len(q.waiting); q.batch++ {
		size += sizeOf(&d.records[q.waiting[q.batch]])
		if q.batch > 0 && (size > batchBytes || q.batch == q.limit) {
			break
		}
	}
	b := record.NewBuilder()
	if !d.dryRun {
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = d.id.ID, d.id.Epoch, q.sequence
	}
	size := 0
	for _, i := range q.waiting[:q.batch] {
		size += sizeOf(&d.records[i])
	}
	b.Grow(size)
	for _, i := range q.waiting[:q.batch] {
		r := &d.records[i]
		b.Add(r.Timestamp, r.Key, r.Value, r.Headers...)
	}
	return b.Build()
}

func (d *delivery) send(ctx context.Context, leader kafka.BrokerID, c *call) {
	req := kmsg.NewPtrProduceRequest()
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: d.topic.Name, TopicID: d.topic.ID, Partitions: c.partitions}}
	if d.dryRun {
		req = kafkaapi.CheckAppend(d.topic.Name, d.topic.ID, c.partitions[0].Partition, c.partitions[0].Records)
	}
	if d.topic.Deduplicated && d.copies {
		req.UnknownTags.Set(dedup.VerbatimTag, nil)
	} else if d.topic.Deduplicated {
		kafkaapi.AskForDuplicates(req)
	}
	req.Acks, req.TimeoutMillis = -1, int32(attemptMax.Milliseconds())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer d.clock.AfterFunc(attemptMax+attemptGrace, cancel).Stop()
	response, err := d.cluster.Call(ctx, leader, req)
	resp, _ := response.(*kmsg.ProduceResponse)
	if err == nil && (resp == nil || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(c.queues)) {
		err = errors.New("the request was interrupted")
	}
	for i, q := range c.queues {
		if throttled, ok := errors.AsType[*kafka.Error](err); ok && is(throttled, kafka.ErrThrottlingQuotaExceeded) {
			// Give up only if nothing was written yet: a client can retry a whole request, but not
			// a part of one.
			if q.cause = throttled; !d.begun && !q.unknown {
				d.abandon(q)
			}
			continue
		}
		if err != nil {
			q.unknown = q.unknown || !d.dryRun && !errors.Is(err, peer.ErrNotSent)
			q.cause = kafka.ErrNetwork.With("no response from node %d, the leader of %s-%d: %v",
				leader, d.topic.Name, q.partition, err)
			continue
		}
		before := len(q.waiting)
		d.settle(q, &resp.Topics[0].Partitions[i])
		c.progress = c.progress || len(q.waiting) < before
	}
}

// settle applies a leader's answer to the current batch.
func (d *delivery) settle(q *queue, answer *kmsg.ProduceResponseTopicPartition) {
	if answer.ErrorCode == 0 {
		dropped := kafkaapi.Duplicates(answer)
		for n, i := range q.waiting[:q.batch] {
			if d.dryRun {
				break
			}
			if d.results[i].Duplicate = dropped.Has(int32(n)) || answer.BaseOffset < 0; d.results[i].Duplicate {
				continue
			}
			d.results[i].Offset = kafka.Offset(answer.BaseOffset) + kafka.Offset(n)
			if answer.LogAppendTime >= 0 {
				d.results[i].Timestamp = answer.LogAppendTime
			}
		}
		q.waiting, q.sequence, q.limit = q.waiting[q.batch:], q.sequence+int32(q.batch), min(2*q.limit, RecordsMax)
		q.batch, q.unknown, q.cause = 0, false, nil
		return
	}
	cause, _ := errors.AsType[*kafka.Error](kafka.ByCode(answer.ErrorCode))
	if answer.ErrorMessage != nil {
		cause = cause.With("%s", *answer.ErrorMessage)
	}
	// An answer has an offset if the batch was appended. After a storage error or an internal
	// error, the batch may have been partly appended.
	appended := answer.BaseOffset >= 0 || is(cause, kafka.ErrKafkaStorageError, kafka.ErrUnknownServerError)
	q.unknown = q.unknown || appended && !d.dryRun
	q.cause = cause
	switch {
	case Retriable(cause):
	case !q.unknown && aboutContent(cause):
		d.reject(q, cause, answer.ErrorRecords)
	default:
		d.abandon(q)
	}
}

// reject fails the records that a leader has named as invalid, or the whole batch if it named none.
// The remaining records reuse the batch's sequence numbers.
func (d *delivery) reject(q *queue, cause *kafka.Error, named []kmsg.ProduceResponseTopicPartitionErrorRecord) {
	batch, found := q.waiting[:q.batch], false
	for _, e := range named {
		if n := int(e.RelativeOffset); n >= 0 && n < len(batch) && e.ErrorMessage != nil {
			d.results[batch[n]].Err, found = cause.With("%s", *e.ErrorMessage), true
			q.limit = max(limitMin, 2*(n+1))
		}
	}
	if !found {
		for _, i := range batch {
			d.results[i].Err = cause
		}
	}
	q.waiting = slices.DeleteFunc(q.waiting, func(i int) bool { return d.results[i].Err != nil })
	q.batch, q.cause = 0, nil
}

// abandon stores an error in the result of each record that still waits in q.
func (d *delivery) abandon(q *queue) {
	cause, ok := errors.AsType[*kafka.Error](q.cause)
	if !ok {
		cause = kafka.ErrRequestTimedOut.With("the request ended before the record was sent")
	}
	unknown := cause.With("the record may have been written: %s", *kafka.Message(cause))
	for n, i := range q.waiting {
		if d.results[i].Err = cause; q.unknown && n < q.batch {
			d.results[i].Err, d.results[i].Unknown = unknown, true
		}
	}
	q.waiting = nil
}

// Retriable reports whether the same request may succeed later.
func Retriable(err error) bool {
	return is(err, kafka.ErrNotLeaderOrFollower, kafka.ErrLeaderNotAvailable, kafka.ErrNetwork,
		kafka.ErrNotEnoughReplicas, kafka.ErrNotEnoughReplicasAfterAppend, kafka.ErrRequestTimedOut,
		kafka.ErrKafkaStorageError, kafka.ErrUnknownTopicID)
}

// aboutContent reports whether an error concerns only the records of one batch.
func aboutContent(err error) bool {
	return is(err, kafka.ErrInvalidRecord, kafka.ErrInvalidTimestamp,
		kafka.ErrMessageTooLarge, kafka.ErrRecordListTooLarge)
}

func is(err error, codes ...*kafka.Error) bool {
	code := kafka.CodeOf(err)
	return slices.ContainsFunc(codes, func(e *kafka.Error) bool { return e.Code == code })
}
