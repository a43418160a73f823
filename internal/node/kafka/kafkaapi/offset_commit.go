package kafkaapi

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
	"chronik/internal/coord/txn"
	v1 "chronik/internal/node/http/api"
)

// HTTPClientPrefix begins the client ID of the requests that the HTTP API sends for a user.
const HTTPClientPrefix = "HTTP: "

// offsetCommit (key 8).
//
//	2   retention time, up to version 4
//	6   leader epoch (KIP-320)
//	7   static members
//	9   GROUP_ID_NOT_FOUND (KIP-848)
//	10  topic IDs
func (h *Handlers) offsetCommit(_ context.Context, r *Request) Reply {
	c := h.newCommit(r.Body.(*kmsg.OffsetCommitRequest), r)
	if err := r.access.check(acl.Read, acl.Group, c.req.Group); err != nil {
		c.refuse(err)
		return ready(c.resp)
	}
	if c.unknown > 0 { // the topic may just have been created through another node: retry where waiting is allowed
		return func(ctx context.Context) Response {
			staleErr := h.barrier(ctx)
			c = h.newCommit(c.req, r)
			resp := c.response(ctx, h, r, c.queue(h))
			if staleErr != nil {
				c.makeRetriable()
			}
			return resp
		}
	}
	op := c.queue(h)
	r.Ready = op.ready
	return func(ctx context.Context) Response { return c.response(ctx, h, r, op) }
}

// commit is the state of an OffsetCommit: the response, and where the coordinator's results belong.
type commit struct {
	req     *kmsg.OffsetCommitRequest
	resp    *kmsg.OffsetCommitResponse
	unknown int // number of unknown partitions
	known   group.Commit
	into    [][]*kmsg.OffsetCommitResponseTopicPartition // the response row for each partition in known
}

func (h *Handlers) newCommit(req *kmsg.OffsetCommitRequest, r *Request) *commit {
	c := &commit{req: req, resp: kmsg.NewPtrOffsetCommitResponse()}
	c.known = group.Commit{
		Group: req.Group, Version: req.Version, Generation: req.Generation, MemberID: req.MemberID,
		InstanceID: req.InstanceID, RetentionMillis: req.RetentionTimeMillis, By: r.sender,
		Operator: r.ClientID == v1.CommandClientID || strings.HasPrefix(r.ClientID, HTTPClientPrefix),
	}
	if req.Version < 2 || req.Version > 4 {
		c.known.RetentionMillis = -1
	}
	img := h.Store.Image()
	c.resp.Topics = make([]kmsg.OffsetCommitResponseTopic, len(req.Topics))
	for i := range req.Topics {
		c.resolve(img, &r.access, &req.Topics[i], &c.resp.Topics[i])
	}
	return c
}

func (c *commit) resolve(img *metadata.Image, a *access, t *kmsg.OffsetCommitRequestTopic, row *kmsg.OffsetCommitResponseTopic) {
	row.Topic, row.TopicID = t.Topic, t.TopicID
	row.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(t.Partitions))
	topic, unknown := img.Topic(t.Topic), kafka.ErrUnknownTopicOrPartition
	if c.req.Version >= 10 {
		topic = img.TopicByID(t.TopicID)
		if topic == nil {
			unknown = kafka.ErrUnknownTopicID
		}
	}
	name, named := t.Topic, c.req.Version < 10
	if topic != nil {
		name, named = topic.Name, true
	}
	if named && !a.may(acl.Read, acl.Topic, name) {
		for j := range t.Partitions {
			row.Partitions[j].Partition, row.Partitions[j].ErrorCode = t.Partitions[j].Partition, kafka.ErrTopicAuthorizationFailed.Code
		}
		return
	}
	var known group.CommitTopic
	var into []*kmsg.OffsetCommitResponseTopicPartition
	for j := range t.Partitions {
		p := &row.Partitions[j]
		p.Partition = t.Partitions[j].Partition
		if topic == nil || topic.Partitions.At(p.Partition) == nil {
			p.ErrorCode = unknown.Code
			c.unknown++
			continue
		}
		known.Partitions = append(known.Partitions, t.Partitions[j])
		into = append(into, p)
	}
	if len(into) > 0 {
		known.Name, known.ID = topic.Name, topic.ID
		c.known.Topics = append(c.known.Topics, known)
		c.into = append(c.into, into)
	}
}

// queue sends the offsets of the known partitions to the coordinator. If no partition is known, it
// sends nothing and leaves the response as it is.
func (c *commit) queue(h *Handlers) operation[[][]int16] {
	if len(c.into) == 0 {
		return operation[[][]int16]{refused: kafka.ErrUnknownTopicOrPartition}
	}
	return enqueue(nil, bind(h.Groups.Commit, &c.known))
}

func (c *commit) response(ctx context.Context, h *Handlers, r *Request, op operation[[][]int16]) Response {
	codes, err := op.wait(ctx, h)
	c.fill(codes, h.groupError("OffsetCommit", c.req.Group, err))
	h.auditCommit(r, c)
	return Response{Message: c.resp}
}

// fill sets the error codes of the known partitions from codes. If failed is not 0, all get failed
// instead.
func (c *commit) fill(codes [][]int16, failed int16) {
	for i, rows := range c.into {
		for j, row := range rows {
			row.ErrorCode = failed
			if failed == 0 {
				row.ErrorCode = codes[i][j]
			}
		}
	}
}

// refuse sets an error for all partitions.
func (c *commit) refuse(err error) {
	for i := range c.resp.Topics {
		for j := range c.resp.Topics[i].Partitions {
			c.resp.Topics[i].Partitions[j].ErrorCode = kafka.CodeOf(err)
		}
	}
}

// makeRetriable replaces errors for unknown partitions, which may be due to stale metadata, with an
// error on which all clients retry.
func (c *commit) makeRetriable() {
	for i := range c.resp.Topics {
		for j := range c.resp.Topics[i].Partitions {
			if p := &c.resp.Topics[i].Partitions[j]; unknown(p.ErrorCode) {
				p.ErrorCode = kafka.ErrCoordinatorLoadInProgress.Code
			}
		}
	}
}

// txnOffsetCommit (key 28) commits offsets in a transaction. The first commit of a transaction is
// confirmed by the transaction coordinator.
//
//	2   leader epoch (KIP-320)
//	3   member (KIP-447)
//	5   v2 clients: adds the group's partition to the transaction (KIP-890)
//	6   topic IDs
func (h *Handlers) txnOffsetCommit(ctx context.Context, r *Request, req *kmsg.TxnOffsetCommitRequest, resp *kmsg.TxnOffsetCommitResponse) {
	c := h.newTxnCommit(req, r)
	if err := r.access.checkTransaction(req.TransactionalID, req.Group); err != nil {
		c.refuse(err)
		copyCommitResults(resp, c.resp)
		return
	}
	h.offsetSenders.noteCommit(req.TransactionalID, req.Group)
	var staleErr error
	if c.unknown > 0 { // the topic may just have been created through another node
		staleErr = h.barrier(ctx)
		c = h.newTxnCommit(req, r)
	}
	if len(c.into) > 0 {
		codes, err := h.txnCommit(ctx, req, &c.known)
		c.fill(codes, h.groupError("TxnOffsetCommit", req.Group, err))
		h.auditCommit(r, c)
	}
	if staleErr != nil {
		c.makeRetriable()
	}
	copyCommitResults(resp, c.resp)
}

// newTxnCommit resolves the topics like an OffsetCommit.
func (h *Handlers) newTxnCommit(req *kmsg.TxnOffsetCommitRequest, r *Request) *commit {
	plain := kmsg.NewPtrOffsetCommitRequest()
	plain.Version = 9
	if req.Version >= 6 {
		plain.Version = 10
	}
	plain.Group, plain.Generation, plain.MemberID, plain.InstanceID = req.Group, req.Generation, req.MemberID, req.InstanceID
	if req.Version < 3 {
		plain.Generation = -1
	}
	plain.RetentionTimeMillis = -1
	for i := range req.Topics {
		t := kmsg.OffsetCommitRequestTopic{Topic: req.Topics[i].Topic, TopicID: req.Topics[i].TopicID}
		for _, p := range req.Topics[i].Partitions {
			row := kmsg.NewOffsetCommitRequestTopicPartition()
			row.Partition, row.Offset, row.LeaderEpoch, row.Metadata = p.Partition, p.Offset, p.LeaderEpoch, p.Metadata
			if req.Version < 2 {
				row.LeaderEpoch = -1
			}
			t.Partitions = append(t.Partitions, row)
		}
		plain.Topics = append(plain.Topics, t)
	}
	return h.newCommit(plain, r)
}

func (h *Handlers) txnCommit(ctx context.Context, req *kmsg.TxnOffsetCommitRequest, known *group.Commit) ([][]int16, error) {
	if req.Group == "" {
		return nil, kafka.ErrInvalidGroupID
	}
	if topic := h.Store.Image().Topic(kafka.OffsetsTopic); topic != nil {
		p := topic.Partitions.At(coordinator.PartitionFor(req.Group, topic.Partitions.Len()))
		if err := h.Doubts.Check(topic.TopicPartition(p.Index)); err != nil && p.Leader == h.NodeID {
			return nil, kafka.ErrCoordinatorLoadInProgress.With("%v", err)
		}
	}
	version := transactionVersion(req.Version, 5)
	r := &group.TxnCommit{
		Commit: *known, V2: version >= txn.V2,
		Producer: kafka.Producer{ID: kafka.ProducerID(req.ProducerID), Epoch: kafka.ProducerEpoch(req.ProducerEpoch)},
	}
	agree := func(ctx context.Context) error {
		topics, err := h.offsetsPartition(ctx, req.Group)
		if err != nil {
			return err
		}
		err = h.Txns.AddAnywhere(ctx, &txn.Add{ID: req.TransactionalID, Producer: r.Producer, Topics: topics, VerifyOnly: version < txn.V2, Version: version})
		switch {
		case kafka.CodeOf(err) == kafka.ErrTransactionAbortable.Code && req.Version < 4:
			return kafka.ErrInvalidTxnState.With("%v", err)
		case kafka.CodeOf(err) == kafka.ErrUnknownProducerID.Code: // after a restore; Java would stop instead of aborting
			return kafka.ErrIllegalGeneration.With("%v", err)
		case kafka.CodeOf(err) == kafka.ErrProducerFenced.Code:
			return kafka.ErrInvalidProducerEpoch.With("%v", err)
		}
		return err
	}
	codes, err := h.Groups.TxnCommit(ctx, r, agree)
	if coordinator.NeverBegun(err) && h.barrier(ctx) == nil {
		codes, err = h.Groups.TxnCommit(ctx, r, agree)
	}
	// The abort after a recovery has raised the epoch. Only the transaction coordinator knows
	// whether the producer is fenced, or may go on.
	if kafka.CodeOf(err) == kafka.ErrInvalidProducerEpoch.Code && h.Store.Image().Inherited(r.Producer.ID) {
		if refusal := agree(ctx); refusal != nil {
			return nil, refusal
		}
	}
	return codes, err
}

func copyCommitResults(to *kmsg.TxnOffsetCommitResponse, from *kmsg.OffsetCommitResponse) {
	for _, t := range from.Topics {
		row := kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			row.Partitions = append(row.Partitions, kmsg.TxnOffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: p.ErrorCode})
		}
		to.Topics = append(to.Topics, row)
	}
}

// offsetDelete (key 47, KIP-496). It may wait for current metadata, so it runs in the request's
// reply.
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
