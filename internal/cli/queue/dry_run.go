package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cli/connect"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
)

// checkTransactions returns why sender.fence would fail. It asks any node, because the search for a
// coordinator can create a topic.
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
	return s.unfenced(err)
}

// checkPosition returns why the position would be refused. Only its first call asks.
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

// checkRecord returns why its leader would refuse a record. Like a retry, it falls back on a batch
// with the best compression.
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
		case len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0: // all that can be said of an earlier release
			return connect.MayWrite(ctx, s.client, r.Topic)
		}
		p := resp.Topics[0].Partitions[0]
		if p.ErrorCode == kerr.TopicAuthorizationFailed.Code { // for an ID, the message lacks the name
			p.ErrorMessage = nil
		}
		return admin.Err(p.ErrorCode, p.ErrorMessage)
	})
}
