package link

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
)

// position is an offset in a partition.
type position struct {
	Name
	offset kafka.Offset
}

// fetchOnce fetches without waiting, and returns a result for each position. The source sends up to
// the given bytes of each partition, but at least the first batch of the response.
func (s *Source) fetchOnce(ctx context.Context, leader kafka.BrokerID, from []position, bytes int32) ([]rangeread.Result, error) {
	if leader < 0 {
		return nil, kerr.LeaderNotAvailable
	}
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	req := rangeread.Request{Uncommitted: true, MaxBytes: int32(min(int64(bytes)*int64(len(from)), 16<<20))}
	for _, at := range from {
		req.From = append(req.From, rangeread.Position{Topic: at.Topic, Partition: at.Index, Offset: at.offset, MaxBytes: bytes})
	}
	return req.Send(ctx, s.Broker(int(leader)).RetriableRequest)
}
