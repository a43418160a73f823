package link

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// position is an offset in a partition.
type position struct {
	Name
	offset kafka.Offset
}

// fetched is the response for one partition. data may end with a part of a batch.
type fetched struct {
	data []byte
	err  error
}

// fetchOnce fetches without a session and without waiting. Each position has a result. The source
// sends up to the given bytes of each partition, but at least the first batch of the response.
func (s *Source) fetchOnce(ctx context.Context, leader kafka.BrokerID, from []position, bytes int32) (map[Name]fetched, error) {
	if leader < 0 {
		return nil, kerr.LeaderNotAvailable
	}
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	req, all := kmsg.NewPtrFetchRequest(), map[Name]fetched{}
	req.MaxBytes, req.SessionEpoch = int32(min(int64(bytes)*int64(len(from)), 16<<20)), -1
	for _, at := range from {
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != at.Topic {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: at.Topic})
		}
		p, t := kmsg.NewFetchRequestTopicPartition(), &req.Topics[len(req.Topics)-1]
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = at.Index, int64(at.offset), bytes
		t.Partitions, all[at.Name] = append(t.Partitions, p), fetched{err: errors.New("the source's response lacks the partition")}
	}
	answer, err := s.Broker(int(leader)).RetriableRequest(ctx, fetchByName{req})
	if err != nil {
		return nil, err
	}
	resp := answer.(*kmsg.FetchResponse)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			all[Name{t.Topic, p.Partition}] = fetched{p.RecordBatches, kerr.ErrorForCode(p.ErrorCode)}
		}
	}
	return all, kerr.ErrorForCode(resp.ErrorCode)
}
