package kafkaapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// createPartitions (key 37).
//
//	2   flexible
//	3   THROTTLING_QUOTA_EXCEEDED (KIP-599)
func (h *Handlers) createPartitions(ctx context.Context, r *Request, req *kmsg.CreatePartitionsRequest, resp *kmsg.CreatePartitionsResponse) {
	ctx, cancel := h.within(ctx, req.TimeoutMillis)
	defer cancel()
	resp.Topics = make([]kmsg.CreatePartitionsResponseTopic, 0, len(req.Topics))
	count := map[string]int{}
	for i := range req.Topics {
		count[req.Topics[i].Topic]++
	}
	changed := false
	for i := range req.Topics {
		t := &req.Topics[i]
		if count[t.Topic] == 0 {
			continue // reported already
		}
		var err error
		if count[t.Topic] > 1 {
			err = kafka.ErrInvalidRequest.With("duplicate topic %s (%d times)", t.Topic, count[t.Topic])
			count[t.Topic] = 0
		} else {
			if err = r.access.check(acl.Alter, acl.Topic, t.Topic); err == nil {
				err = h.clientError("create partitions of topic "+t.Topic, h.raisePartitions(ctx, r, t, req.ValidateOnly))
			}
			changed = changed || err == nil
		}
		resp.Topics = append(resp.Topics, kmsg.CreatePartitionsResponseTopic{
			Topic: t.Topic, ErrorCode: kafka.CodeOf(err), ErrorMessage: kafka.Message(err)})
	}
	if changed && !req.ValidateOnly {
		if err := h.waitApplied(ctx); err != nil {
			h.Logger.Warn("created partitions not ready", "error", err)
		}
	}
}

func (h *Handlers) raisePartitions(ctx context.Context, r *Request, t *kmsg.CreatePartitionsRequestTopic, validateOnly bool) error {
	cmd := metadata.CreatePartitions{Topic: t.Topic, Count: t.Count, Reason: reason(r, "CreatePartitions")}
	img := h.Store.Image()
	if topic := img.Topic(t.Topic); topic != nil {
		if kafka.IsInternalTopic(topic.Name) {
			return kafka.ErrPolicyViolation.With("the number of partitions of %s cannot change: it decides in which partition "+
				"the state of each group or transaction is, so the existing state would be lost", topic.Name)
		}
		added := int(t.Count) - topic.Partitions.Len()
		if err := checkPartitionLimit(img, h.Config.Load(), int64(added)); err != nil {
			return err
		}
		if added > 0 && !validateOnly {
			if err := r.mutate(added); err != nil {
				return err
			}
		}
	}
	if t.Assignment != nil {
		cmd.Assignment = make([][]kafka.BrokerID, len(t.Assignment))
		for i, a := range t.Assignment {
			cmd.Assignment[i] = brokersOf(a.Replicas)
		}
	}
	return h.Store.CreatePartitions(ctx, cmd, validateOnly)
}
