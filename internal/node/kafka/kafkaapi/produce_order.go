package kafkaapi

import (
	"hash/maphash"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// An idempotent producer has up to five batches in flight to a partition. If one is refused with a
// retriable error, the later ones skip sequence numbers through no fault of the producer, so they
// must get a retriable error too; decision-sequence-gaps.md says why.
//
// A gap is real only if the batch is the oldest that its producer still has. The node can tell,
// because after a retriable error every client starts over with its oldest batch. For example, 10
// is refused for lack of replicas. Then 20 and 30 arrive in ascending order, so they are behind it.
// If 20 arrives next, the producer has gone back, and has given up 10: the gap is reported.
//
// The node notes refusals in one place, from the response, so that it does not matter which layer
// has refused a batch, or whether the partition exists here.

func idempotent(b record.Batch) bool {
	return len(b) >= record.HeaderSize && b.Magic() == 2 && b.HasProducerID()
}

// retriable reports whether producers resend a batch after an error.
func retriable(code int16) bool {
	return kerr.IsRetriable(kerr.ErrorForCode(code)) || code == kafka.ErrConcurrentTransactions.Code
}

// resends reports whether the producer would send a batch again, with the same sequence numbers.
func (p *produce) resends(b record.Batch) bool {
	return p.req.Acks != 0 && !p.checks && idempotent(b) && b.BaseSequence() >= 0
}

// order returns whether the producer of a batch may have an earlier one to resend.
func (p *produce) order(topic *metadata.Topic, in *kmsg.ProduceRequestTopicPartition) replica.Order {
	if !p.resends(in.Records) {
		return replica.OrderOldest
	}
	order, known := p.h.refusals.order(p.attempt(topic.Name, topic.ID, in))
	p.retries = p.retries || known
	return order
}

// noteOutcomes updates the node's refusals. Call it once, when the request's appends are final, and
// before those of the connection's next request.
func (p *produce) noteOutcomes() {
	if !p.failed && !p.retries {
		return
	}
	for i := range p.req.Topics {
		t := &p.req.Topics[i]
		for j := range t.Partitions {
			name, in, answer := p.at(partitionIndex{i, j})
			if !p.resends(in.Records) {
				continue
			}
			refused := retriable(answer.ErrorCode) || p.splitsFirst(name, in, answer.ErrorCode)
			p.h.refusals.note(p.attempt(t.Topic, t.TopicID, in), refused)
			if !refused {
				continue
			}
			if partition, err := p.h.partition(name, in.Partition); err == nil {
				partition.NoteRetry(record.Batch(in.Records).ProducerID())
			}
		}
	}
}

// splitsFirst reports whether the producer may resend its first batch to a partition in parts, as
// Java does with one that is too large. If the next batch were accepted as the producer's first,
// the parts would be out of order until they expire.
func (p *produce) splitsFirst(topic string, in *kmsg.ProduceRequestTopicPartition, code int16) bool {
	b := record.Batch(in.Records)
	if code != kafka.ErrMessageTooLarge.Code || b.Count() < 2 {
		return false
	}
	partition, err := p.h.partition(topic, in.Partition)
	if err != nil {
		return false
	}
	known, err := partition.HasProducer(b.ProducerID())
	return err != nil || !known
}

// stream identifies the batches that share a series of sequence numbers.
type stream struct {
	user      string // or another user could end a producer's refusal by sending its ID
	producer  kafka.Producer
	topic     string // as in the request, because this node may not know the topic
	topicID   kafka.TopicID
	partition int32
}

// attempt is the arrival of a batch.
type attempt struct {
	stream   uint64 // a hash: a collision does little harm, and an unknown topic's name can be long
	sequence int32
	conn     uint64
	at       time.Time
}

var streamSeed = maphash.MakeSeed()

func (p *produce) attempt(name string, id kafka.TopicID, in *kmsg.ProduceRequestTopicPartition) attempt {
	b := record.Batch(in.Records)
	s := stream{user: p.r.sender.User, producer: producerOf(b), partition: in.Partition}
	if p.req.Version >= 13 {
		s.topicID = id
	} else {
		s.topic = name
	}
	a := attempt{stream: maphash.Comparable(streamSeed, s), sequence: b.BaseSequence(), at: p.received}
	if p.r.Conn != nil {
		a.conn = p.r.Conn.ID
	}
	return a
}

// refusedRun describes the batches of a stream since one of them was refused. The refusal
// ends when the highest one is stored or refused for good, or after store.RetryWindow of silence.
type refusedRun struct {
	lowest   int32  // the lowest sequence number that has arrived
	highest  int32  // the highest one that was refused
	previous int32  // the last one that has arrived
	conn     uint64 // the connection and the time of that arrival
	at       time.Time
}

func (r refusedRun) expired(now time.Time) bool { return now.Sub(r.at) > store.RetryWindow }

// startsOver reports whether a is the first batch of a new round of attempts. Only the same
// connection shows that the producer has gone back: requests from a connection that the client has
// abandoned may still arrive in between.
func (r refusedRun) startsOver(a attempt) bool {
	if a.conn == r.conn {
		return !log.SequenceBefore(r.previous, a.sequence)
	}
	return !log.SequenceBefore(r.lowest, a.sequence)
}

// A node remembers up to 32,768 refusals, in about 4 MiB.
const (
	refusalShards    = 64
	refusalsPerShard = 512
)

// refusals are the refusals of a node, in shards so that connections seldom wait for each other.
// The zero value is ready to use.
type refusals [refusalShards]struct {
	contain.Mutex
	byStream map[uint64]refusedRun
	// incompleteUntil is set when refusals are dropped early. Until then, any batch may be behind
	// one of them.
	incompleteUntil time.Time
}

// order returns the order of a batch, and whether there is a refusal for its producer.
func (all *refusals) order(a attempt) (order replica.Order, known bool) {
	s := &all[a.stream%refusalShards]
	s.Lock()
	defer s.Unlock()
	r, known := s.byStream[a.stream]
	known = known && !r.expired(a.at)
	switch {
	case known && r.startsOver(a):
		return replica.OrderOldest, true
	case known, a.at.Before(s.incompleteUntil):
		return replica.OrderBehind, known
	}
	return replica.OrderUnknown, false
}

// note records the outcome of an attempt; refused means that the producer will try again.
func (all *refusals) note(a attempt, refused bool) {
	s := &all[a.stream%refusalShards]
	s.Lock()
	defer s.Unlock()
	r, known := s.byStream[a.stream]
	if !known || r.expired(a.at) {
		r = refusedRun{lowest: a.sequence, highest: a.sequence}
	}
	if log.SequenceBefore(a.sequence, r.lowest) {
		r.lowest = a.sequence
	}
	if !log.SequenceBefore(a.sequence, r.highest) {
		if !refused {
			delete(s.byStream, a.stream)
			return
		}
		r.highest = a.sequence
	}
	r.previous, r.conn, r.at = a.sequence, a.conn, a.at
	if !known && len(s.byStream) >= refusalsPerShard {
		maps.DeleteFunc(s.byStream, func(_ uint64, r refusedRun) bool { return r.expired(a.at) })
		if len(s.byStream) > refusalsPerShard/2 { // or the next scan would come too soon
			clear(s.byStream)
			s.incompleteUntil = a.at.Add(store.RetryWindow)
		}
	}
	if s.byStream == nil {
		s.byStream = map[uint64]refusedRun{}
	}
	s.byStream[a.stream] = r
}
