package kafkaapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
	"chronik/internal/coord/txn"
)

// txnOffsetCommit (key 28) commits offsets in a transaction. The first commit of a transaction is
// confirmed by the transaction coordinator.
//
//	2   leader epoch (KIP-320)
//	3   member (KIP-447)
//	5   v2 clients: adds the group's partition to the transaction (KIP-890)
//	6   topic IDs
func (h *Handlers) txnOffsetCommit(ctx context.Context, r *Request, req *kmsg.TxnOffsetCommitRequest, resp *kmsg.TxnOffsetCommitResponse) {
	c := h.newTxnCommit(req, &r.access)
	if err := r.access.checkTransaction(req.TransactionalID, req.Group); err != nil {
		c.refuse(err)
		copyCommitResults(resp, c.resp)
		return
	}
	var staleErr error
	if c.unknown > 0 { // perhaps created through another node
		staleErr = h.barrier(ctx)
		c = h.newTxnCommit(req, &r.access)
	}
	if len(c.into) > 0 {
		codes, err := h.txnCommit(ctx, req, &c.known)
		c.fill(codes, h.groupError("TxnOffsetCommit", req.Group, err))
	}
	if staleErr != nil {
		c.makeRetriable()
	}
	copyCommitResults(resp, c.resp)
}

// newTxnCommit resolves the topics like an OffsetCommit.
func (h *Handlers) newTxnCommit(req *kmsg.TxnOffsetCommitRequest, a *access) *commit {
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
	return h.newCommit(plain, a)
}

func (h *Handlers) txnCommit(ctx context.Context, req *kmsg.TxnOffsetCommitRequest, known *group.Commit) ([][]int16, error) {
	if req.Group == "" {
		return nil, kafka.ErrInvalidGroupID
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
		case kafka.CodeOf(err) == kafka.ErrProducerFenced.Code:
			return kafka.ErrInvalidProducerEpoch.With("%v", err)
		}
		return err
	}
	codes, err := h.Groups.TxnCommit(ctx, r, agree)
	if coordinator.NeverBegun(err) && h.barrier(ctx) == nil {
		codes, err = h.Groups.TxnCommit(ctx, r, agree)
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
