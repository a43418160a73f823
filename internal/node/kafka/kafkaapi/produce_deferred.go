package kafkaapi

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A partition that is unknown, or not led by this node, may have been created through another node
// a moment ago. Kafka returns an error, and the client retries after a pause. Here the request's
// reply waits until this node's metadata are current, and appends then. Later requests of the
// connection queue behind the deferred request, which keeps their order; a retrying client cannot
// guarantee that.
//
// For example, requests 1 and 2 of a connection are for a topic created a millisecond ago, and its
// metadata arrive between them. If request 1 were refused and request 2 appended, the retry of
// request 1 would land after request 2.

// partitionIndex is the position of a partition in the request.
type partitionIndex struct{ topic, partition int }

// maybeStale reports whether the error may disappear once this node has applied all committed
// metadata. After an election, the former leader may send producers here before this node knows the
// result. The producers would then pause before retrying, which delays all partitions that they
// write to on this node.
func (p *produce) maybeStale(topic *metadata.Topic, answer *kmsg.ProduceResponseTopicPartition) bool {
	if answer.ErrorCode != kafka.ErrNotLeaderOrFollower.Code {
		return unknown(answer.ErrorCode)
	}
	if p.h.leads(topic, answer.Partition) {
		return true
	}
	partition, err := p.h.Replicas.Partition(kafka.TopicPartition{Topic: topic.ID, Partition: answer.Partition})
	return err == nil && partition.MayLead()
}

// countDeferred makes later requests of the connection queue behind this request if the request has
// postponed appends to its reply.
func (p *produce) countDeferred() {
	if p.deferred() && p.r.Conn != nil {
		p.r.Conn.deferredProduces.Add(1)
	}
}

// deferred reports whether some of the request's appends were postponed to its reply, where waiting
// is allowed.
func (p *produce) deferred() bool {
	return p.queued || len(p.keyless) > 0 || len(p.stale) > 0 || len(p.begins) > 0 || len(p.unsure) > 0
}

// appendDeferred appends the batches that the request's handler has postponed, because it may not
// wait. It blocks.
func (p *produce) appendDeferred(ctx context.Context) {
	if p.queued {
		p.queued = false
		p.awaitWindows(ctx)
		p.appendAll()
	}
	if p.req.Acks == 0 && p.deferred() {
		var release func()
		ctx, release = p.outlast(ctx)
		defer release()
	}
	if len(p.stale) > 0 {
		p.appendStale(ctx)
	}
	if len(p.begins) > 0 {
		p.beginTransaction(ctx)
	}
	if len(p.keyless) > 0 {
		p.appendKeyless(ctx)
	}
	if len(p.unsure) > 0 {
		p.appendUnsure(ctx)
	}
	p.noteOutcomes()
	if p.r.Conn != nil {
		p.r.Conn.deferredProduces.Add(-1)
	}
}

// afterCloseMax is how long after its arrival a request may wait although its connection has ended.
const afterCloseMax = 3 * time.Second

// outlast returns a context that does not end at once with the connection. With acks=0, a client
// may close that right after sending, and never sends the records again.
func (p *produce) outlast(connection context.Context) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(connection))
	c, until := p.h.Clock, p.received.Add(afterCloseMax)
	stop := context.AfterFunc(connection, func() {
		_ = contain.Run(func() { clock.Sleep(ctx, c, until.Sub(c.Now())) }) // a panic only ends the wait
		cancel()
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

func (p *produce) appendStale(ctx context.Context) {
	staleErr := p.h.barrier(ctx)
	defer p.turn.Release()
	image := p.h.Store.Image()
	for _, l := range p.stale {
		t := &p.req.Topics[l.topic]
		in, answer := &t.Partitions[l.partition], &p.resp.Topics[l.topic].Partitions[l.partition]
		answer.ErrorCode, answer.ErrorMessage = 0, nil
		topic, err := p.topic(image, t)
		if err == nil {
			err = p.append(topic, in, answer, nil)
		}
		if err == errBegins {
			p.begins = append(p.begins, l)
			continue
		}
		if err == errUnsure {
			p.unsure = append(p.unsure, l)
			continue
		}
		if staleErr != nil && unknown(kafka.CodeOf(err)) {
			err = kafka.ErrNotLeaderOrFollower.With("%v", staleErr) // clients refresh their metadata
		}
		if err != nil {
			p.fail(answer, err)
		}
	}
	p.stale = nil
	p.countFailures()
}

func (p *produce) countFailures() {
	p.failed = false
	for i := range p.resp.Topics {
		for j := range p.resp.Topics[i].Partitions {
			p.failed = p.failed || p.resp.Topics[i].Partitions[j].ErrorCode != 0
		}
	}
}
