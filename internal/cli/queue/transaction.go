package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cli/connect"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
)

// sender commits records together with a position. It must not be used after an error. Another
// retry may have fenced it and advanced the position; the client would fence that retry in turn,
// and send the same records again.
type sender struct {
	*letters
	producer *kgo.Client
}

// fence ends the transaction of any other retry, and keeps that retry from beginning a new one.
func (s *sender) fence(ctx context.Context) error {
	err := repeat(ctx, s.timeout, func(ctx context.Context) error {
		_, _, err := s.producer.ProducerID(ctx)
		return err
	})
	return s.initError(err)
}

// initError adds the transactional ID and the needed permission to the error of an InitProducerId.
// It returns nil for nil.
func (q *letters) initError(err error) error {
	if err != nil {
		return fmt.Errorf("transactional ID %s: %w", q.retryID(), connect.Needs(err, "write", acl.TransactionalID, q.retryID()))
	}
	return nil
}

// commit runs a transaction to its end, even after an interrupt. A transaction without records must
// be the last one: it is ended behind the client's back, so the client keeps an outdated epoch.
func (s *sender) commit(ctx context.Context, records []*kgo.Record, at position) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.timeout)
	defer cancel()
	defer context.AfterFunc(ctx, s.producer.Close)() // records in flight ignore their context
	if err := s.producer.BeginTransaction(); err != nil {
		return err
	}
	id, epoch, err := s.producer.ProducerID(ctx)
	if err != nil {
		return err
	}
	// The position comes first, so that a missing permission leaves no aborted records.
	if err = s.addPosition(ctx, id, epoch, at); err == nil {
		for _, r := range s.producer.ProduceSync(ctx, records...) {
			err = cmp.Or(err, connect.Needs(r.Err, "write", acl.Topic, r.Record.Topic))
		}
	}
	switch {
	case err != nil:
		_ = s.end(ctx, id, epoch, false) // otherwise the next retry or the timeout aborts it
		return errors.Join(err, ctx.Err())
	case len(records) == 0:
		return s.end(ctx, id, epoch, true)
	}
	return s.producer.EndTransaction(ctx, kgo.TryCommit)
}

func (s *sender) addPosition(ctx context.Context, id int64, epoch int16, at position) error {
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: s.retryID(), Group: s.retryID(), ProducerID: id, ProducerEpoch: epoch}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch = s.retryID(), s.retryID(), id, epoch
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: s.topic, TopicID: s.topicID}}
	for p, offset := range at {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.TxnOffsetCommitRequestTopicPartition{Partition: p, Offset: offset, LeaderEpoch: -1})
	}
	err := repeat(ctx, s.timeout, func(ctx context.Context) error {
		added, err := add.RequestWith(ctx, s.producer)
		if err != nil {
			return err
		}
		if added.ErrorCode != 0 {
			return kerr.ErrorForCode(added.ErrorCode)
		}
		resp, err := req.RequestWith(ctx, s.producer)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
			}
		}
		return err
	})
	if err != nil {
		err = connect.Needs(err, "read", acl.Group, s.retryID())
		return fmt.Errorf("commit the position of retries for group %s: %w", s.retryID(), err)
	}
	return nil
}

// end sends EndTxn itself, because the client sends none for a transaction without records.
func (s *sender) end(ctx context.Context, id int64, epoch int16, commit bool) error {
	req := &kmsg.EndTxnRequest{TransactionalID: s.retryID(), ProducerID: id, ProducerEpoch: epoch, Commit: commit}
	return repeat(ctx, s.timeout, func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, s.producer)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}

// repeat calls try until it succeeds or fails with a permanent error, for at most timeout.
func repeat(ctx context.Context, timeout time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		err := try(ctx)
		var op *net.OpError // the client gives up on a broker that is down, also if it knows others
		passing := kerr.IsRetriable(err) || errors.Is(err, kerr.ConcurrentTransactions) || errors.As(err, &op) && op.Op == "dial"
		if !passing || !clock.Sleep(ctx, clock.System{}, 20*time.Millisecond) {
			return err
		}
	}
}

// checkTransactions returns the error that sender.fence would get. It asks any node instead of the
// coordinator, because looking that up can create __transaction_state, which a dry run must not do.
func (s *sources) checkTransactions(ctx context.Context) error {
	err := repeat(ctx, s.timeout, func(ctx context.Context) (err error) {
		for _, b := range append(s.client.DiscoveredBrokers(), s.client.SeedBrokers()...) {
			var resp kmsg.Response
			if resp, err = b.Request(ctx, kafkaapi.CheckTransactionalID(s.retryID(), transactionTimeout)); err == nil {
				return kerr.ErrorForCode(kafkaapi.RefusedTransactionalID(resp.(*kmsg.InitProducerIDResponse)))
			}
		}
		return err
	})
	return s.initError(err)
}

// checkPosition returns the error that a commit of the position would get. Later calls do nothing.
func (t *transfer) checkPosition(ctx context.Context) error {
	if t.positionChecked {
		return nil
	}
	t.positionChecked = true
	s := t.sources
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	return connect.MayCommit(ctx, kadm.NewClient(s.client), s.retryID(), s.topic)
}

// checkRecord asks the partition's leader whether it would accept a record. Like a real retry, it
// tries again with zstd if the record is too large.
func (s *sources) checkRecord(ctx context.Context, r *kgo.Record) error {
	b := record.NewBuilder()
	var headers []record.Header
	for _, h := range r.Headers {
		headers = append(headers, record.Header{Key: h.Key, Value: h.Value})
	}
	b.Add(time.Now().UnixMilli(), r.Key, r.Value, headers...)
	err := s.checkBatch(ctx, r, b.Build())
	if errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) {
		b.Codec = record.Zstd
		var batch []byte
		if batch, err = b.AppendTo(nil, new(record.Codecs)); err == nil {
			err = s.checkBatch(ctx, r, batch)
		}
	}
	return connect.Needs(err, "write", acl.Topic, r.Topic)
}

func (s *sources) checkBatch(ctx context.Context, r *kgo.Record, batch []byte) error {
	stale := false
	return repeat(ctx, s.timeout, func(ctx context.Context) error {
		if stale {
			topics, err := kadm.NewClient(s.client).ListTopics(ctx, r.Topic)
			if err = cmp.Or(err, topics.Error()); err != nil {
				return err
			}
			s.topics[r.Topic] = topics[r.Topic]
		}
		t := s.topics[r.Topic]
		leader := t.Partitions[r.Partition].Leader
		if stale = true; leader < 0 {
			return fmt.Errorf("%s/%d: %w", r.Topic, r.Partition, kerr.LeaderNotAvailable)
		}
		resp, err := kafkaapi.CheckAppend(r.Topic, kafka.TopicID(t.ID), r.Partition, batch).RequestWith(ctx, s.client.Broker(int(leader)))
		switch {
		case err != nil:
			return err
		case len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0: // an earlier release can only check the permission
			return connect.MayWrite(ctx, s.client, r.Topic)
		}
		p := resp.Topics[0].Partitions[0]
		if p.ErrorCode == kerr.TopicAuthorizationFailed.Code { // the message has the topic's ID, not its name
			p.ErrorMessage = nil
		}
		return admin.Err(p.ErrorCode, p.ErrorMessage)
	})
}
