package kafkaapi

import (
	"context"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/txn"
)

// listTransactions (key 66) returns the transactions that this broker coordinates.
//
//	1   filter by duration (KIP-994)
//	2   filter by a pattern of transactional IDs (KIP-1152)
func (h *Handlers) listTransactions(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.ListTransactionsRequest)
	resp := req.ResponseKind().(*kmsg.ListTransactionsResponse)
	want, err := h.transactionFilter(req, resp)
	if err != nil {
		resp.ErrorCode = kafka.CodeOf(err)
		return ready(resp)
	}
	shards := h.Txns.List(want)
	return func(ctx context.Context) Response {
		all, err := gather(ctx, shards)
		resp.ErrorCode = h.groupError("ListTransactions", "", err)
		for _, d := range all {
			if r.access.may(acl.Describe, acl.TransactionalID, d.ID) {
				resp.TransactionStates = append(resp.TransactionStates, kmsg.ListTransactionsResponseTransactionState{
					TransactionalID: d.ID, ProducerID: int64(d.Producer.ID), TransactionState: d.Status.String()})
			}
		}
		return Response{Message: resp}
	}
}

// transactionFilter returns the request's filter. Unknown states are added to the response.
func (h *Handlers) transactionFilter(req *kmsg.ListTransactionsRequest, resp *kmsg.ListTransactionsResponse) (func(*txn.Description) bool, error) {
	var states []txn.Status
	for _, name := range req.StateFilters {
		if s, ok := txn.StatusOf(name); ok {
			states = append(states, s)
		} else {
			resp.UnknownStateFilters = append(resp.UnknownStateFilters, name)
		}
	}
	var pattern *regexp.Regexp
	if req.Version >= 2 && req.TransactionalIDPattern != nil && *req.TransactionalIDPattern != "" {
		var err error
		if pattern, err = regexp.Compile("^(?:" + *req.TransactionalIDPattern + ")$"); err != nil {
			return nil, kafka.ErrInvalidRegularExpression.With("%v", err)
		}
	}
	before := h.Clock.Now().UnixMilli() - req.DurationFilterMillis
	return func(d *txn.Description) bool {
		switch {
		case len(req.StateFilters) > 0 && !slices.Contains(states, d.Status),
			len(req.ProducerIDFilters) > 0 && !slices.Contains(req.ProducerIDFilters, int64(d.Producer.ID)),
			req.Version >= 1 && req.DurationFilterMillis > 0 && (d.Started < 0 || d.Started > before),
			pattern != nil && !pattern.MatchString(d.ID):
			return false
		}
		return true
	}, nil
}

// describeTransactions (key 65, KIP-664).
func (h *Handlers) describeTransactions(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.DescribeTransactionsRequest)
	ops := make([]operation[txn.Description], len(req.TransactionalIDs))
	for i, id := range req.TransactionalIDs {
		ops[i] = enqueue(r.access.check(acl.Describe, acl.TransactionalID, id), bind(h.Txns.Describe, id))
	}
	return func(ctx context.Context) Response {
		resp := req.ResponseKind().(*kmsg.DescribeTransactionsResponse)
		for i, id := range req.TransactionalIDs {
			d, err := ops[i].wait(ctx, h)
			row := kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: id}
			if err != nil {
				row.ErrorCode = h.groupError("DescribeTransactions", id, err)
				resp.TransactionStates = append(resp.TransactionStates, row)
				continue
			}
			row.State, row.TimeoutMillis, row.StartTimestamp = d.Status.String(), d.Timeout, d.Started
			row.ProducerID, row.ProducerEpoch = int64(d.Producer.ID), int16(d.Producer.Epoch)
			if _, asked := tagged(&req.UnknownTags, fencingsTag); asked {
				row.UnknownTags.Set(fencingsTag, jsonOf(FencingsOf(d.Fencings)))
			}
			for _, t := range d.Topics {
				if r.access.may(acl.Describe, acl.Topic, t.Name) {
					row.Topics = append(row.Topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: t.Name, Partitions: t.Partitions})
				}
			}
			resp.TransactionStates = append(resp.TransactionStates, row)
		}
		return Response{Message: resp}
	}
}

// describeProducers (key 61, KIP-664) returns the producers of this broker's replicas. Clients ask
// the leader unless they look for hanging transactions on a certain broker.
func (h *Handlers) describeProducers(ctx context.Context, r *Request, req *kmsg.DescribeProducersRequest, resp *kmsg.DescribeProducersResponse) {
	var barrier barrierOnce
	for _, t := range req.Topics {
		topic := kmsg.DescribeProducersResponseTopic{Topic: t.Topic}
		for _, index := range t.Partitions {
			row := kmsg.DescribeProducersResponseTopicPartition{Partition: index}
			err := kafka.CheckTopicName(t.Topic)
			if err == nil {
				err = r.access.check(acl.Read, acl.Topic, t.Topic)
			}
			if err == nil {
				err = h.onPartition(ctx, &barrier, t.Topic, index, func(p *replica.Partition) error {
					producers, err := p.ReplicaProducers()
					for _, one := range producers {
						out := kmsg.NewDescribeProducersResponseTopicPartitionActiveProducer()
						out.ProducerID, out.ProducerEpoch, out.LastSequence = int64(one.ID), int32(one.Epoch), one.LastSequence
						out.LastTimestamp, out.CoordinatorEpoch = one.LastTimestamp, one.CoordinatorEpoch
						out.CurrentTxnStartOffset = int64(one.TransactionStart)
						row.ActiveProducers = append(row.ActiveProducers, out)
					}
					return err
				})
			}
			row.ErrorCode, row.ErrorMessage = codeAndText(err)
			topic.Partitions = append(topic.Partitions, row)
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

// writeTxnMarkers (key 27) ends transactions in partitions that this node leads. Only tools that
// abort hanging transactions send this request (KIP-664); coordinators write markers themselves.
func (h *Handlers) writeTxnMarkers(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.WriteTxnMarkersRequest)
	if !r.access.mayCluster(acl.Alter) && !r.access.mayCluster(acl.ClusterAction) {
		return ready(refusedMarkers(req))
	}
	return func(ctx context.Context) Response { return Response{Message: h.Markers.Write(ctx, req)} }
}

func refusedMarkers(req *kmsg.WriteTxnMarkersRequest) *kmsg.WriteTxnMarkersResponse {
	resp := req.ResponseKind().(*kmsg.WriteTxnMarkersResponse)
	for i := range req.Markers {
		m := kmsg.WriteTxnMarkersResponseMarker{ProducerID: req.Markers[i].ProducerID}
		for _, t := range req.Markers[i].Topics {
			topic := kmsg.WriteTxnMarkersResponseMarkerTopic{Topic: t.Topic}
			for _, index := range t.Partitions {
				topic.Partitions = append(topic.Partitions, kmsg.WriteTxnMarkersResponseMarkerTopicPartition{Partition: index,
					ErrorCode: kafka.ErrClusterAuthorizationFailed.Code})
			}
			m.Topics = append(m.Topics, topic)
		}
		resp.Markers = append(resp.Markers, m)
	}
	return resp
}
