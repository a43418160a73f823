package search

import (
	"context"
	"errors"
	"math"
	"time"

	"chronik/internal/base/kafka"
)

// NewPart returns a range of offsets of a partition.
func NewPart(id kafka.TopicPartition, from, to kafka.Offset) Part {
	return Part{Topic: topicID(id.Topic), Partition: id.Partition, From: from, To: to}
}

// FirstRecords returns for each part the offset before which it has no committed record, as far as
// the leader finds out within a time.
func (s *Service) FirstRecords(ctx context.Context, leader kafka.BrokerID, parts []Part, within time.Duration) ([]kafka.Offset, error) {
	answer, err := s.call(ctx, leader, &Request{
		Since: NoTime, Until: math.MaxInt64, Oldest: true, Limit: 1, Bytes: s.callBytes, Millis: int(within.Milliseconds()), Parts: parts,
	})
	if err != nil {
		return nil, err
	}
	if len(answer.Parts) != len(parts) {
		return nil, errors.New("invalid response")
	}
	first := make([]kafka.Offset, len(parts))
	for i, a := range answer.Parts {
		switch {
		case len(a.Missing) > 0 || a.Error != "":
			first[i] = parts[i].From
		case len(a.Records) > 0:
			first[i] = a.Records[0].Offset
		default:
			first[i] = min(max(a.LeftFrom, parts[i].From), parts[i].To)
		}
	}
	return first, nil
}
