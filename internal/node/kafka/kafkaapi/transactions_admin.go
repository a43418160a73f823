package kafkaapi

import (
	"context"
	"errors"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/coordinator"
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
		for _, p := range shards {
			rows, err := p.Wait(ctx)
			if errors.Is(err, kafka.ErrNotCoordinator) {
				continue // the new coordinator lists the partition's transactions
			}
			if err != nil {
				resp.TransactionStates, resp.ErrorCode = nil, h.groupError("ListTransactions", "", err)
				break
			}
			for _, d := range rows {
				if !r.access.may(acl.Describe, acl.TransactionalID, d.ID) {
					continue
				}
				row := kmsg.NewListTransactionsResponseTransactionState()
				row.TransactionalID, row.ProducerID, row.TransactionState = d.ID, int64(d.Producer.ID), d.Status.String()
				resp.TransactionStates = append(resp.TransactionStates, row)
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
	rows := make([]*coordinator.Promise[txn.Description], len(req.TransactionalIDs))
	refused := make([]error, len(req.TransactionalIDs))
	for i, id := range req.TransactionalIDs {
		if refused[i] = r.access.check(acl.Describe, acl.TransactionalID, id); refused[i] == nil {
			rows[i] = h.Txns.Describe(id)
		}
	}
	return func(ctx context.Context) Response {
		resp := req.ResponseKind().(*kmsg.DescribeTransactionsResponse)
		for i, id := range req.TransactionalIDs {
			d, err := txn.Description{}, refused[i]
			if err == nil {
				d, err = atCoordinator(ctx, h, rows[i], func() *coordinator.Promise[txn.Description] { return h.Txns.Describe(id) })
			}
			row := kmsg.NewDescribeTransactionsResponseTransactionState()
			row.TransactionalID = id
			if err != nil {
				row.ErrorCode = h.groupError("DescribeTransactions", id, err)
				resp.TransactionStates = append(resp.TransactionStates, row)
				continue
			}
			row.State, row.TimeoutMillis, row.StartTimestamp = d.Status.String(), d.Timeout, d.Started
			row.ProducerID, row.ProducerEpoch = int64(d.Producer.ID), int16(d.Producer.Epoch)
			for _, t := range d.Topics {
				if !r.access.may(acl.Describe, acl.Topic, t.Name) {
					continue
				}
				topic := kmsg.NewDescribeTransactionsResponseTransactionStateTopic()
				topic.Topic, topic.Partitions = t.Name, t.Partitions
				row.Topics = append(row.Topics, topic)
			}
			resp.TransactionStates = append(resp.TransactionStates, row)
		}
		return Response{Message: resp}
	}
}

// describeProducers (key 61, KIP-664) returns the producers of this broker's replicas. Clients ask
// the leader unless they look for hanging transactions on a certain broker.
func (h *Handlers) describeProducers(ctx context.Context, r *Request) kmsg.Response {
	req := r.Body.(*kmsg.DescribeProducersRequest)
	resp := req.ResponseKind().(*kmsg.DescribeProducersResponse)
	var barrier barrierOnce
	for _, t := range req.Topics {
		topic := kmsg.NewDescribeProducersResponseTopic()
		topic.Topic = t.Topic
		for _, index := range t.Partitions {
			row := kmsg.NewDescribeProducersResponseTopicPartition()
			row.Partition = index
			err := kafka.CheckTopicName(t.Topic)
			if err == nil {
				err = r.access.check(acl.Read, acl.Topic, t.Topic)
			}
			if err != nil {
				row.ErrorCode, row.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
				topic.Partitions = append(topic.Partitions, row)
				continue
			}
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
			row.ErrorCode, row.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
			topic.Partitions = append(topic.Partitions, row)
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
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
		m := kmsg.NewWriteTxnMarkersResponseMarker()
		m.ProducerID = req.Markers[i].ProducerID
		for _, t := range req.Markers[i].Topics {
			topic := kmsg.NewWriteTxnMarkersResponseMarkerTopic()
			topic.Topic = t.Topic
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
