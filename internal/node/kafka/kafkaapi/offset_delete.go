package kafkaapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
)

// offsetDelete (key 47, KIP-496). It may wait for a barrier, so it runs on the write side.
func (h *Handlers) offsetDelete(ctx context.Context, r *Request, req *kmsg.OffsetDeleteRequest, resp *kmsg.OffsetDeleteResponse) {
	if err := r.access.check(acl.Delete, acl.Group, req.Group); err != nil {
		resp.ErrorCode = kafka.CodeOf(err)
		return
	}
	ask, into, unknown := h.splitOffsetDelete(req, resp, &r.access)
	if unknown {
		staleErr := h.barrier(ctx)
		if ask, into, unknown = h.splitOffsetDelete(req, resp, &r.access); unknown && staleErr != nil {
			resp.Topics, resp.ErrorCode = nil, kafka.ErrCoordinatorLoadInProgress.Code // clients retry
			return
		}
	}
	queue := func() *coordinator.Promise[[][]int16] { return h.Groups.DeleteOffsets(req.Group, ask) }
	codes, err := enqueue(nil, queue).wait(ctx, h)
	if err != nil {
		resp.Topics, resp.ErrorCode = nil, h.groupError("OffsetDelete", req.Group, err)
		return
	}
	for i := range into {
		for j := range into[i] {
			into[i][j].ErrorCode = codes[i][j]
		}
	}
}

// splitOffsetDelete separates known and unknown partitions. into contains the response rows of the
// known partitions.
func (h *Handlers) splitOffsetDelete(req *kmsg.OffsetDeleteRequest, resp *kmsg.OffsetDeleteResponse, a *access) (
	ask []group.FetchTopic, into [][]*kmsg.OffsetDeleteResponseTopicPartition, unknown bool,
) {
	resp.Topics = make([]kmsg.OffsetDeleteResponseTopic, len(req.Topics))
	img := h.Store.Image()
	for i := range req.Topics {
		topic := img.Topic(req.Topics[i].Topic)
		row := &resp.Topics[i]
		row.Topic = req.Topics[i].Topic
		row.Partitions = make([]kmsg.OffsetDeleteResponseTopicPartition, len(req.Topics[i].Partitions))
		one := group.FetchTopic{Name: row.Topic}
		var rows []*kmsg.OffsetDeleteResponseTopicPartition
		allowed := a.may(acl.Read, acl.Topic, row.Topic)
		for j := range row.Partitions {
			p := &row.Partitions[j]
			p.Partition = req.Topics[i].Partitions[j].Partition
			if !allowed {
				p.ErrorCode = kafka.ErrTopicAuthorizationFailed.Code
				continue
			}
			if topic == nil || topic.Partitions.At(p.Partition) == nil {
				p.ErrorCode, unknown = kafka.ErrUnknownTopicOrPartition.Code, true
				continue
			}
			one.Partitions = append(one.Partitions, p.Partition)
			rows = append(rows, p)
		}
		if len(rows) > 0 {
			ask, into = append(ask, one), append(into, rows)
		}
	}
	return ask, into, unknown
}
