package table

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
)

// Replicas is the Log of a node.
type Replicas struct{ *replica.Manager }

// Bounds implements Log.
func (r Replicas) Bounds(id kafka.TopicPartition) (start, end kafka.Offset, epoch kafka.LeaderEpoch, err error) {
	p, err := r.Partition(id)
	if err != nil {
		return 0, 0, kafka.NoLeaderEpoch, err
	}
	s, err := p.Snapshot(kafka.NoLeaderEpoch)
	return s.LogStart, s.LastStable, s.LeaderEpoch, err
}

// EndOfEpoch implements Log.
func (r Replicas) EndOfEpoch(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (kafka.Offset, error) {
	p, err := r.Partition(id)
	if err != nil {
		return kafka.NoOffset, err
	}
	end, err := p.EndOffsetForEpoch(ctx, epoch, kafka.NoLeaderEpoch)
	if err != nil || end.Offset != kafka.NoOffset {
		return end.Offset, err
	}
	s, err := p.Snapshot(kafka.NoLeaderEpoch) // all records are older
	return s.LogEnd, err
}

// Read implements Log.
func (r Replicas) Read(ctx context.Context, id kafka.TopicPartition, from kafka.Offset, maxBytes int, each func(*record.Record) error) (kafka.Offset, error) {
	p, err := r.Partition(id)
	if err != nil {
		return from, err
	}
	c, err := p.ReadCommitted(ctx, from, maxBytes)
	if err != nil {
		return from, err
	}
	for rec, err := range c.Records() {
		if err == nil {
			err = each(&rec)
		}
		if err != nil {
			return from, err
		}
	}
	return c.Next, nil
}
