package search

import (
	"context"
	"math"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
)

// Skipped counts the offsets before the first committed record of each span, as far as the leader
// gets in 300 ms. Those offsets are not lag. Skipped is implemented as a search because leaders of
// older releases support searches, so a group that has read everything shows no lag even during an
// upgrade.
func (s *Service) Skipped(ctx context.Context, leader kafka.BrokerID, spans []bounds.Span) []int64 {
	const spansMax, withinMillis = 1000, 300
	var parts []Part
	for _, span := range spans[:min(len(spans), spansMax)] {
		parts = append(parts, Part{Topic: topicID(span.ID.Topic), Partition: span.ID.Partition, From: span.From, To: span.To})
	}
	answer, err := s.call(ctx, leader, &Request{
		Since: NoTime, Until: math.MaxInt64, Oldest: true, Limit: 1, Bytes: s.callBytes, Millis: withinMillis, Parts: parts,
	})
	if err != nil || len(answer.Parts) != len(parts) {
		return nil // the leader is down: all offsets are lag
	}
	skipped := make([]int64, len(parts))
	for i, a := range answer.Parts {
		switch from := parts[i].From; {
		case len(a.Missing) > 0 || a.Error != "":
		case len(a.Records) > 0:
			skipped[i] = int64(a.Records[0].Offset - from)
		default:
			skipped[i] = int64(min(max(a.LeftFrom, from), parts[i].To) - from)
		}
	}
	return skipped
}
