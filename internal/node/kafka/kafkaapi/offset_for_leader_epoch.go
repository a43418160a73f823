package kafkaapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// offsetForLeaderEpoch (key 23) returns the end offset of a leader epoch. Consumers and replicas
// use it to find where their log diverges from the leader's (KIP-101, KIP-320).
//
//	2   the client's own leader epoch
//	3   replica ID
//	4   flexible
func (h *Handlers) offsetForLeaderEpoch(ctx context.Context, r *Request,
	req *kmsg.OffsetForLeaderEpochRequest, resp *kmsg.OffsetForLeaderEpochResponse) {
	var barrier barrierOnce
	replica := r.access.mayCluster(acl.ClusterAction)
	ctx, cancel := h.within(ctx, epochMillis)
	defer cancel()
	for i := range req.Topics {
		in := &req.Topics[i]
		out := kmsg.OffsetForLeaderEpochResponseTopic{Topic: in.Topic}
		if !replica && !r.access.may(acl.Describe, acl.Topic, in.Topic) {
			for j := range in.Partitions {
				out.Partitions = append(out.Partitions, kmsg.OffsetForLeaderEpochResponseTopicPartition{
					Partition: in.Partitions[j].Partition, LeaderEpoch: -1, EndOffset: -1, ErrorCode: kafka.ErrTopicAuthorizationFailed.Code})
			}
			resp.Topics = append(resp.Topics, out)
			continue
		}
		out.Partitions = make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(in.Partitions))
		concurrently(len(in.Partitions), func(j int) { out.Partitions[j] = h.epochEnd(ctx, &barrier, in.Topic, &in.Partitions[j]) })
		resp.Topics = append(resp.Topics, out)
	}
}

// epochMillis limits the wait for epoch ends that must be read from the bucket. After that the
// client gets OFFSET_NOT_AVAILABLE and asks again.
const epochMillis = 10_000

func (h *Handlers) epochEnd(ctx context.Context, barrier *barrierOnce, topic string,
	in *kmsg.OffsetForLeaderEpochRequestTopicPartition) kmsg.OffsetForLeaderEpochResponseTopicPartition {
	out := kmsg.OffsetForLeaderEpochResponseTopicPartition{Partition: in.Partition, LeaderEpoch: -1, EndOffset: -1}
	var end kafka.EpochOffset
	err := h.onPartition(ctx, barrier, topic, in.Partition, func(p *replica.Partition) (err error) {
		end, err = p.EndOffsetForEpoch(ctx, kafka.LeaderEpoch(in.LeaderEpoch), kafka.LeaderEpoch(in.CurrentLeaderEpoch))
		return err
	})
	if err != nil {
		out.ErrorCode = kafka.CodeOf(err)
		return out
	}
	out.LeaderEpoch, out.EndOffset = int32(end.Epoch), int64(end.Offset)
	return out
}
