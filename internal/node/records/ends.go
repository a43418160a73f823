package records

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/wall"
)

// A span that starts AtEnd needs its partition's end as of the first read. If the partition is
// unavailable then, its end once it is back would skip what was written in between.
//
// Such a partition usually returns in a new leader epoch, and then the end of the old epoch is the
// exact answer. Otherwise the span starts at the time of the first read. Only that time is in a
// cursor, as Range.Since.

func (g *Range) startsAtEnd() bool {
	return slices.ContainsFunc(g.Spans, func(s Span) bool { return s.From == AtEnd })
}

// listEnds finds the ends of the partitions, and the starts of the spans that start AtEnd.
func (r *Reader) listEnds(ctx context.Context, g *Range, parts []*part) {
	waiting := lists.Filter(parts, func(p *part) bool { return p.From == AtEnd })
	first := len(waiting) > 0 && g.Since == NoTime
	if first {
		g.Since = wall.Now(r.o.Clock).UnixMilli()
		r.firstEpochs = map[int32]kafka.LeaderEpoch{}
		for _, p := range waiting {
			r.firstEpochs[p.Partition] = r.topic.LeaderEpoch(p.Partition)
		}
	}
	r.list(ctx, parts, latest, func(p *part, o kafka.Offset) { p.end = o })
	if len(waiting) == 0 {
		return
	}
	for _, p := range waiting {
		switch epoch, known := r.firstEpochs[p.Partition]; {
		case p.err != nil:
		case first:
			p.From = p.end
		case known && r.topic.LeaderEpoch(p.Partition) > epoch:
			p.err = r.startAfterEpoch(ctx, p, epoch)
		}
	}
	waiting = lists.Filter(waiting, func(p *part) bool { return p.From == AtEnd && p.err == nil })
	r.list(ctx, waiting, g.Since, func(p *part, o kafka.Offset) {
		p.startAt(o)
		p.estimated = true
	})
	if !g.startsAtEnd() {
		g.Since = NoTime
	}
}

// startAt starts the span at the result of a search by time, or at the end if there is none.
func (p *part) startAt(found kafka.Offset) {
	if p.From = found; found < 0 {
		p.From = p.end
	}
}

// startAfterEpoch starts the span at the end of a leader epoch, if the leader knows it.
func (r *Reader) startAfterEpoch(ctx context.Context, p *part, epoch kafka.LeaderEpoch) error {
	asked := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	asked.Partition = p.Partition
	asked.LeaderEpoch = int32(epoch)
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: r.topic.Name, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{asked}},
	}
	leader := r.topic.Leader(p.Partition)
	resp, err := r.call(ctx, leader, req)
	if err != nil {
		return err
	}
	topics := resp.(*kmsg.OffsetForLeaderEpochResponse).Topics
	if len(topics) != 1 || len(topics[0].Partitions) != 1 {
		return errNoAnswer
	}
	answer := topics[0].Partitions[0]
	if answer.ErrorCode == 0 && answer.EndOffset >= 0 {
		p.From = kafka.Offset(answer.EndOffset)
	}
	return answered(leader, answer.ErrorCode)
}
