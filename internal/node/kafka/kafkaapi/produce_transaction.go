package kafkaapi

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/txn"
	"chronik/internal/storage/log"
)

// Before the first batch of a transaction is appended to a partition, the transaction's coordinator
// must confirm that the partition belongs to the open transaction (v1 clients have added the
// partition) or add the partition (v2 clients, KIP-890). That request waits, so it runs in the
// request's reply.

// errBegins means that a transaction begins in a partition, so that the transaction coordinator
// must be asked before the append.
var errBegins = errors.New("the batch begins a transaction in this partition, so the coordinator must be asked first")

// producedV2 is the first Produce version that implies transaction protocol v2 (KIP-890).
const producedV2 = 12

func transactional(batch []byte) bool {
	return len(batch) >= record.HeaderSize && record.Batch(batch).Magic() == 2 && record.Batch(batch).Transactional()
}

func producerOf(b record.Batch) kafka.Producer {
	return kafka.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}
}

// begin returns errBegins unless the transaction is open in the partition or its coordinator has
// agreed.
func (p *produce) begin(partition *replica.Partition, batch record.Batch) error {
	if err := p.h.Doubts.Check(partition.ID()); err != nil {
		_, notLeader := partition.Bounds(kafka.NoLeaderEpoch)
		return cmp.Or(notLeader, err)
	}
	if !p.h.Static.Transactions.Verify && p.req.Version < producedV2 && !p.h.Store.Image().Inherited(batch.ProducerID()) {
		return nil // clients of transaction protocol v1 have added the partition themselves
	}
	check, err := partition.BeginTransactionCheck(producerOf(batch), p.req.Version >= producedV2)
	if err != nil || check == nil || check.Agreed() {
		return err
	}
	return errBegins
}

// beginTransaction asks the coordinator about all partitions in which a transaction begins, and
// appends to those partitions.
func (p *produce) beginTransaction(ctx context.Context) {
	begins := p.begins
	p.begins = nil
	// Copy the names: they point into the request's frame, and the coordinator keeps them.
	add := &txn.Add{ID: strings.Clone(*p.req.TransactionID), VerifyOnly: p.req.Version < producedV2, Version: transactionVersion(p.req.Version, producedV2)}
	type check struct {
		partition *replica.Partition
		*log.TransactionCheck
	}
	var checks []check
	for _, l := range begins {
		name, in, _ := p.at(l)
		add.Producer = producerOf(in.Records)
		add.Topics = append(add.Topics, txn.Topic{Name: strings.Clone(name), Partitions: []int32{in.Partition}})
		partition, err := p.h.partition(name, in.Partition)
		if err != nil {
			continue // the append to this partition will report the error
		}
		if c, err := partition.BeginTransactionCheck(add.Producer, !add.VerifyOnly); err == nil && c != nil {
			checks = append(checks, check{partition, c})
		}
	}
	waiting, cancel := p.h.within(ctx, p.req.TimeoutMillis)
	err := p.h.Txns.AddAnywhere(waiting, add)
	cancel()
	for _, c := range checks {
		c.partition.EndTransactionCheck(c.TransactionCheck, err == nil)
	}
	refused := p.beginError(err)
	if unanswered(refused) && p.h.stale() { // after the other errors, the producer would retry at this node
		refused = kafka.ErrNotLeaderOrFollower.With("this broker has no contact with the controller: %v", err)
	}
	defer p.hold.Release()
	defer p.turn.Release()
	for _, l := range begins {
		_, in, answer := p.at(l)
		topic, failed := p.topic(p.h.Store.Image(), &p.req.Topics[l.topic])
		if failed == nil {
			failed = refused
		}
		if failed == nil {
			failed = p.append(topic, in, answer, &p.hold)
		}
		if failed == errBegins { // a marker was written meanwhile: the transaction was aborted
			failed = p.beginError(kafka.ErrTransactionAbortable.With("the transaction was aborted"))
		}
		if failed == errUnsure {
			p.unsure = append(p.unsure, l)
		} else if failed != nil {
			p.fail(answer, failed)
		}
	}
}

// at returns a partition of the request, its topic's name and its answer.
func (p *produce) at(l partitionIndex) (topic string, in *kmsg.ProduceRequestTopicPartition, answer *kmsg.ProduceResponseTopicPartition) {
	return p.topicName(l.topic), &p.req.Topics[l.topic].Partitions[l.partition], &p.resp.Topics[l.topic].Partitions[l.partition]
}

// topicName returns the name of the i-th topic, "" if its ID is unknown.
func (p *produce) topicName(i int) string {
	if p.req.Version >= 13 {
		if topic := p.h.Store.Image().TopicByID(p.req.Topics[i].TopicID); topic != nil {
			return topic.Name
		}
	}
	return p.req.Topics[i].Topic
}

// unanswered reports whether the producer has to try again, because the coordinator has not
// decided.
func unanswered(err error) bool {
	code := kafka.CodeOf(err)
	return code == kafka.ErrNotEnoughReplicas.Code || code == kafka.ErrConcurrentTransactions.Code
}

// fromSarama reports whether the client may be sarama, which can be configured to send no name.
// Java and librdkafka always send one if they know Produce version 8.
func (p *produce) fromSarama() bool {
	c := p.r.Conn
	if c == nil {
		return false
	}
	withheld := c.software.library == unnamed && p.req.Version >= 8
	return withheld || c.software.library == sarama
}

// beginError maps the coordinator's error to an error that the request's version supports.
func (p *produce) beginError(err error) error {
	if err == nil {
		return nil
	}
	switch kafka.CodeOf(err) {
	case kafka.ErrTransactionAbortable.Code:
		if p.req.Version < 11 {
			return kafka.ErrInvalidTxnState.With("%v", err)
		}
		return err
	case kafka.ErrUnknownProducerID.Code: // after a restore; Java would retry this error instead of aborting
		switch {
		case p.req.Version >= 11:
			return kafka.ErrTransactionAbortable.With("%v", err)
		case p.fromSarama(): // it aborts after this error, but takes the one below as fatal
			return err
		}
		return kafka.ErrInvalidProducerIDMapping.With("%v", err)
	case kafka.ErrProducerFenced.Code:
		return kafka.ErrInvalidProducerEpoch.With("%v", err)
	case kafka.ErrInvalidProducerIDMapping.Code, kafka.ErrInvalidTxnState.Code:
		return err
	case kafka.ErrConcurrentTransactions.Code:
		if p.req.Version >= producedV2 {
			return err
		}
	}
	return kafka.ErrNotEnoughReplicas.With("transaction coordinator did not confirm the partition: %v", err) // the one error on which all clients retry
}
