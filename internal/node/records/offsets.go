package records

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
)

// The special timestamps of ListOffsets.
const (
	latest   = -1
	earliest = -2
)

// part is the state of one partition during a request.
type part struct {
	*Span
	start, end kafka.Offset // the log start and end offsets; -1 if unknown
	from, to   kafka.Offset // the offsets of the span that can be read now
	deleted    int64        // number of offsets in the span that were already deleted
	estimated  bool         // the span's start was just chosen by time; see ends.go
	err        error
}

// resolve returns, for each partition of a range, the offsets that can be read now. It replaces
// relative bounds in g, such as AtEnd, by offsets, so that they do not move between requests. A
// partition's error is stored in its result; resolve returns only errors of the whole topic. Unless
// starts is set, it asks for log start offsets only where it needs them.
func (r *Reader) resolve(ctx context.Context, g *Range, starts bool) ([]*part, error) {
	g.grow(r.topic.Partitions())
	parts := make([]*part, len(g.Spans))
	for i := range parts {
		parts[i] = &part{Span: &g.Spans[i], start: -1, end: -1, from: -1, to: -1}
	}
	those := func(wanted func(*part) bool) []*part {
		return slices.DeleteFunc(slices.Clone(parts), func(p *part) bool { return p.err != nil || !wanted(p) })
	}
	since, until := g.listedTimes()
	if g.startsAtEnd() { // Since does not apply to added partitions then
		since = NoTime
	}
	// Ask for the end before searching by time. If the search then finds no record, there is none
	// below this end.
	r.listEnds(ctx, g, parts)
	r.list(ctx, those(func(p *part) bool { return p.From == Open && since != NoTime }), since, (*part).startAt)
	r.list(ctx, those(func(p *part) bool { return p.To == Open && until != NoTime }), until,
		func(p *part, o kafka.Offset) { p.To = max(o, Open) })
	r.list(ctx, those(func(p *part) bool { return starts || p.From == Open }), earliest,
		func(p *part, o kafka.Offset) { p.start = o })
	for _, p := range parts {
		if fatal(p.err) {
			return nil, p.err
		}
		if p.err == nil {
			p.clamp(g.Newest)
		}
	}
	return parts, nil
}

// clamp sets p.from and p.to to the offsets of the span that the log has, and counts the deleted
// ones.
func (p *part) clamp(newest bool) {
	if p.to = p.end; p.To != Open {
		p.to = min(p.To, p.end)
	}
	if p.From != Open {
		p.deleted = max(0, int64(min(p.start, p.to)-p.From))
	}
	p.from = max(p.From, p.start)
	if p.From != Open || !newest {
		p.From = p.from
	}
	if newest {
		p.To = p.to
		p.from = min(p.from, p.to)
	} else {
		p.to = max(p.from, p.to)
	}
}

// list sends ListOffsets with a timestamp to the leaders of partitions. It calls found,
// concurrently, for each partition that answers, and sets the error of the others.
func (r *Reader) list(ctx context.Context, parts []*part, timestamp int64, found func(*part, kafka.Offset)) {
	if len(parts) == 0 {
		return
	}
	first := parts[0]
	parts = slices.Clone(parts)
	err := r.retry(ctx, func() error {
		byLeader := map[kafka.BrokerID][]*part{}
		for _, p := range parts {
			leader := r.topic.Leader(p.Partition)
			byLeader[leader] = append(byLeader[leader], p)
		}
		var calls contain.Group
		for leader, led := range byLeader {
			calls.Go(func() { r.listOn(ctx, leader, led, timestamp, found) })
		}
		calls.Wait()
		if parts = slices.DeleteFunc(parts, func(p *part) bool { return p.err == nil }); len(parts) > 0 {
			return parts[0].err
		}
		return nil
	})
	if fatal(err) {
		first.err = err
	}
}

var errNoAnswer = errors.New("the leader's response lacks the partition")

func (r *Reader) listOn(
	ctx context.Context, node kafka.BrokerID, parts []*part, timestamp int64, found func(*part, kafka.Offset),
) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID, req.IsolationLevel, req.TimeoutMillis = -1, r.isolation(), int32(callMax.Milliseconds())
	asked := kmsg.ListOffsetsRequestTopic{Topic: r.topic.Name}
	byIndex := make(map[int32]*part, len(parts))
	for _, p := range parts {
		one := kmsg.NewListOffsetsRequestTopicPartition()
		one.Partition, one.Timestamp = p.Partition, timestamp
		asked.Partitions, byIndex[p.Partition], p.err = append(asked.Partitions, one), p, errNoAnswer
	}
	req.Topics = append(req.Topics, asked)
	resp, err := r.call(ctx, node, req)
	if err != nil {
		for _, p := range parts {
			p.err = err
		}
		return
	}
	for _, t := range resp.(*kmsg.ListOffsetsResponse).Topics {
		for _, answer := range t.Partitions {
			if p := byIndex[answer.Partition]; p != nil {
				if p.err = answered(node, answer.ErrorCode); p.err == nil {
					found(p, kafka.Offset(answer.Offset))
				}
			}
		}
	}
}

// answered converts the error code in a node's response to an error; nil for 0.
func answered(node kafka.BrokerID, code int16) error {
	if code == kafka.ErrKafkaStorageError.Code { // the response has no field for the cause
		return fmt.Errorf("node %d cannot read its disk or the bucket, and its log says why: %w", node, kafka.ErrKafkaStorageError)
	}
	if err := kafka.ByCode(code); err != nil {
		return fmt.Errorf("node %d answers %w", node, err)
	}
	return nil
}

// offsetOn asks a node once for the offset of a timestamp.
func (r *Reader) offsetOn(
	ctx context.Context, node kafka.BrokerID, partition int32, timestamp int64,
) (offset kafka.Offset, err error) {
	p := &part{Span: &Span{Partition: partition}}
	r.listOn(ctx, node, []*part{p}, timestamp, func(_ *part, o kafka.Offset) { offset = o })
	return offset, p.err
}
