package kafkaapi

import (
	"context"
	"math"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/share"
)

// shareFetch (key 78, KIP-932).
//
//	2   acquire mode (KIP-1206), renewal of locks (KIP-1222)
func (h *Handlers) shareFetch(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.ShareFetchRequest)
	return func(ctx context.Context) Response {
		result := &share.Response{}
		request, err := h.shareRequest(r, req.GroupID, req.MemberID)
		if err == nil {
			request.Epoch, request.Renews = req.ShareSessionEpoch, req.IsRenewAck
			request.Fetch, err = h.shareLimits(r, req)
		}
		if err == nil {
			for _, t := range req.Topics {
				for _, p := range t.Partitions {
					request.Partitions = append(request.Partitions, sharePartitionRequest(t.TopicID, p.Partition, p.AcknowledgementBatches))
				}
			}
			result, err = h.serveShare(ctx, r, request)
		}
		payload, err := h.encodeShareFetch(r.Conn, result, err)
		if err != nil {
			h.Logger.Error("closing connection: cannot read records for a share fetch", "error", err)
			result.Release()
			return Response{Close: true}
		}
		return Response{Payload: payload}
	}
}

// shareLimits returns the limits on the records that a ShareFetch acquires.
func (h *Handlers) shareLimits(r *Request, req *kmsg.ShareFetchRequest) (*share.Fetch, error) {
	if req.IsRenewAck && req.MaxBytes|req.MinBytes|req.MaxRecords|req.MaxWaitMillis != 0 {
		return nil, kafka.ErrInvalidRequest.With("with IsRenewAck, MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0")
	}
	if req.ShareAcquireMode != 0 && req.ShareAcquireMode != 1 {
		return nil, kafka.ErrInvalidRequest.With("ShareAcquireMode %d is not 0 (batch_optimized) or 1 (record_limit)", req.ShareAcquireMode)
	}
	c := h.Config.Load()
	f := &share.Fetch{
		MaxWait: min(clock.Millis(int64(req.MaxWaitMillis)), c.FetchMaxWait), MaxBytes: min(int(req.MaxBytes), int(c.FetchMaxBytes)),
		MaxRecords: int(req.MaxRecords), BatchSize: int(req.BatchSize), Exact: req.ShareAcquireMode == 1, Worked: r.Worked,
	}
	if r.Fetchable != nil && f.MaxRecords > 0 && f.MaxBytes > 0 {
		f.MaxBytes = r.Fetchable(f.MaxBytes)
	}
	// A client that asks for no bytes, or is above its quota, acquires no records, but its
	// acknowledgements count. As in Kafka, and unlike in Fetch, there is no exception for the first
	// batch.
	if f.MaxBytes <= 0 {
		f.MaxRecords = 0
	}
	f.MinBytes = min(int(req.MinBytes), f.MaxBytes)
	for _, t := range req.ForgottenTopicsData {
		for _, p := range t.Partitions {
			f.Forget = append(f.Forget, kafka.TopicPartition{Topic: t.TopicID, Partition: p})
		}
	}
	return f, nil
}

// shareAcknowledge (key 79, KIP-932).
//
//	2   renewal of locks (KIP-1222)
func (h *Handlers) shareAcknowledge(ctx context.Context, r *Request, req *kmsg.ShareAcknowledgeRequest, resp *kmsg.ShareAcknowledgeResponse) {
	request, err := h.shareRequest(r, req.GroupID, req.MemberID)
	if err == nil {
		request.Epoch, request.Renews = req.ShareSessionEpoch, req.IsRenewAck
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				request.Partitions = append(request.Partitions, sharePartitionRequest(t.TopicID, p.Partition, p.AcknowledgementBatches))
			}
		}
		var result *share.Response
		result, err = h.serveShare(ctx, r, request)
		h.fillShareAcknowledge(r.Conn, resp, result)
	}
	resp.ErrorCode, resp.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
}

// shareRequest checks the group and the member of a request to a partition's leader.
func (h *Handlers) shareRequest(r *Request, group, member *string) (*share.Request, error) {
	if err := h.checkShares(); err != nil {
		return nil, err
	}
	if group == nil || len(*group) > math.MaxInt16 {
		return nil, kafka.ErrInvalidRequest.With("the group ID is null, or has 32 KiB or more")
	}
	if err := r.access.check(acl.Read, acl.Group, *group); err != nil {
		return nil, err
	}
	if member == nil || *member == "" || utf8.RuneCountInString(*member) > 36 {
		return nil, kafka.ErrInvalidRequest.With("the member ID must have 1 to 36 characters")
	}
	return &share.Request{Group: *group, Member: *member, Connection: r.Conn.lifetime()}, nil
}

type acknowledgementBatch interface {
	kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch | kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch
}

func sharePartitionRequest[B acknowledgementBatch](topic kafka.TopicID, partition int32, batches []B) share.PartitionRequest {
	acks := make([]share.Acknowledgement, len(batches))
	for i := range batches {
		b := kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch(batches[i])
		acks[i] = share.Acknowledgement{First: kafka.Offset(b.FirstOffset), Last: kafka.Offset(b.LastOffset), Types: b.AcknowledgeTypes}
	}
	return share.PartitionRequest{ID: kafka.TopicPartition{Topic: topic, Partition: partition}, Acknowledgements: acks}
}

// serveShare runs a request. With an error, the response is empty.
func (h *Handlers) serveShare(ctx context.Context, r *Request, request *share.Request) (*share.Response, error) {
	var barrier barrierOnce
	request.Check = func(id kafka.TopicPartition) error {
		topic := h.Store.Image().TopicByID(id.Topic)
		if topic == nil || topic.Partitions.At(id.Partition) == nil || h.leads(topic, id.Partition) && !h.serves(id) {
			if err := barrier.wait(ctx, h); err != nil {
				return kafka.ErrNotLeaderOrFollower.With("%v", err)
			}
			if topic = h.Store.Image().TopicByID(id.Topic); topic == nil {
				return kafka.ErrUnknownTopicID
			}
		}
		if err := r.access.checkByID(acl.Read, topic.Name); err != nil {
			return err
		}
		if topic.Partitions.At(id.Partition) == nil {
			return kafka.ErrUnknownTopicOrPartition
		}
		return nil
	}
	result, err := h.Shares.Serve(ctx, request)
	if err != nil {
		return &share.Response{}, err
	}
	return result, nil
}

// serves reports whether this node has taken over as the leader of a partition.
func (h *Handlers) serves(id kafka.TopicPartition) bool {
	p, err := h.Replicas.Partition(id)
	if err != nil {
		return false
	}
	_, _, led := p.Leader()
	return led
}
