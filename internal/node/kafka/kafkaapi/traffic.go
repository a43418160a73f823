package kafkaapi

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/observe/traffic"
)

const (
	// A response that takes delayedMin or longer counts as delayed by the bucket.
	delayedMin = 25 * time.Millisecond
	// A request that follows such a response within a tenth of its delay has been waiting for it in
	// the client. The lower bound leaves time for the default linger.ms of 5.
	heldMin, heldMax = 10 * time.Millisecond, 25 * time.Millisecond
)

// count reports an append to the traffic meter.
//
// A producer that replication through the bucket slows down is recognized by the time of its
// requests. Acknowledgements come in bursts, 25 or 250 ms apart. A producer with room for more
// requests sends them at any time, so few follow a burst directly. One that has five requests in
// flight, or waits for each record, sends only then.
func (p *produce) count(topic *metadata.Topic, a *replica.Appended, bytes int, relayed bool) {
	c := p.r.Conn
	if c == nil {
		return
	}
	if a.Duplicate {
		p.h.Traffic.Of(topic.ID).Add(traffic.Produces, 1)
		return
	}
	writer := traffic.Writer{Topic: topic.ID, Client: p.r.ClientID, Principal: c.Principal, Host: c.Remote}
	records := int64(a.EndOffset - a.BaseOffset)
	if a.Dropped.Count > 0 {
		records = int64(a.Dropped.Of - a.Dropped.Count)
	}
	p.h.Traffic.Wrote(writer, records, int64(bytes), p.received)
	if relayed {
		p.relayed = true
		p.h.Traffic.Delayed(writer, int64(bytes), p.received.UnixNano() < c.heldBefore.Load())
	}
}

// noteDelay remembers the time of a response that has waited for the bucket.
func (p *produce) noteDelay() {
	now := p.h.Clock.Now()
	if delay := now.Sub(p.received); delay >= delayedMin {
		p.r.Conn.heldBefore.Store(now.Add(min(max(delay/10, heldMin), heldMax)).UnixNano())
	}
}

// countRejected reports the bytes of a failed append if they were too many, as Kafka does.
func (p *produce) countRejected(topic *metadata.Topic, bytes int, err error) {
	if !p.checks && kafka.CodeOf(err) == kafka.ErrMessageTooLarge.Code {
		p.h.Traffic.Of(topic.ID).Add(traffic.BytesRejected, int64(bytes))
	}
}

// countErrors reports the partitions that have failed. It runs when their errors are final, because
// a deferred append can still succeed after a first error.
func (p *produce) countErrors() {
	if !p.failed || p.checks {
		return
	}
	for i := range p.resp.Topics {
		t := &p.resp.Topics[i]
		counter := p.h.counterOf(t.Topic, t.TopicID)
		for j := range t.Partitions {
			answer := &t.Partitions[j]
			if answer.ErrorCode == 0 {
				continue
			}
			appended := answer.BaseOffset >= 0 // and therefore counted already
			if !appended {
				counter.Add(traffic.Produces, 1)
			}
			switch {
			case routine(answer.ErrorCode):
			case p.noRoom && answer.ErrorCode == kafka.ErrNotEnoughReplicas.Code: // no replica is missing
				counter.Add(traffic.ProducesRefused, 1)
			case !appended && failsProduce(answer.ErrorCode):
				counter.Add(traffic.ProducesFailed, 1)
			default:
				counter.Add(traffic.ProducesRefused, 1)
			}
		}
	}
}

// counterOf returns the counter of a topic that a request names by name or by ID; nil if there is
// no such topic.
func (h *Handlers) counterOf(name string, id kafka.TopicID) *traffic.Counter {
	image := h.Store.Image()
	topic := image.TopicByID(id)
	if topic == nil {
		topic = image.Topic(name)
	}
	if topic == nil {
		return nil
	}
	return h.Traffic.Of(topic.ID)
}

// routine reports whether clients get an error from healthy clusters, too, and handle it by
// themselves. Such errors do not count against a topic.
func routine(code int16) bool {
	switch code {
	case kafka.ErrNotLeaderOrFollower.Code, kafka.ErrFencedLeaderEpoch.Code, kafka.ErrUnknownLeaderEpoch.Code,
		kafka.ErrOffsetNotAvailable.Code, kafka.ErrUnknownTopicOrPartition.Code, kafka.ErrUnknownTopicID.Code,
		kafka.ErrInconsistentTopicID.Code, kafka.ErrConcurrentTransactions.Code:
		return true
	}
	return false
}

// failsProduce reports whether Kafka counts an error in FailedProduceRequestsPerSec. It counts only
// errors of the append itself, and not those about the size or checksum of a batch, or the disk.
func failsProduce(code int16) bool {
	switch code {
	case kafka.ErrUnknownServerError.Code, kafka.ErrInvalidRecord.Code, kafka.ErrInvalidTimestamp.Code,
		kafka.ErrNotEnoughReplicas.Code, kafka.ErrOutOfOrderSequenceNumber.Code, kafka.ErrInvalidProducerEpoch.Code:
		return true
	}
	return false
}

// count reports the partitions of a response to the traffic meter.
func (f *fetch) count(entries []fetchEntry) {
	if f.h.Traffic == nil {
		return
	}
	var counter *traffic.Counter
	var topic kafka.TopicID // of counter; a request lists the partitions of a topic together
	for i := range entries {
		e := &entries[i]
		switch {
		case e.code != 0:
			f.noteError(e)
			countFetchError(f.h.counterOf(e.key.name, e.key.id), e.code)
		case e.partition == nil:
		case e.size == 0:
			e.partition.CountEmptyFetch()
		default:
			if id := e.partition.ID().Topic; counter == nil || id != topic {
				counter = f.h.Traffic.Of(id)
				topic = id
			}
			f.countRecords(counter, e)
		}
	}
}

func (f *fetch) countRecords(counter *traffic.Counter, e *fetchEntry) {
	size := int64(e.size)
	counter.Add(traffic.Fetches, 1)
	counter.Read(int64(e.next-e.from), size)
	switch {
	case f.tellsPending: // only the nodes' own calls set it
		counter.Add(traffic.ReadHTTP, size)
	case f.req.rack == "":
	case f.req.rack == f.h.Static.Rack:
		counter.Add(traffic.ReadNear, size)
	default:
		counter.Add(traffic.ReadFar, size)
	}
}

func countFetchError(counter *traffic.Counter, code int16) {
	counter.Add(traffic.Fetches, 1)
	switch {
	case routine(code):
	case code == kafka.ErrUnknownServerError.Code, code == kafka.ErrCorruptMessage.Code:
		counter.Add(traffic.FetchesFailed, 1)
	default:
		counter.Add(traffic.FetchesRefused, 1)
	}
}
