package sim

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// producePause is the mean time between the records of a producer.
const producePause = 250 * time.Millisecond

// startProbes starts a producer and a consumer for each partition, and two probes of each kind that
// needs a coordinator. If the victim coordinates, it does so for the first of the two.
func (l *liveness) startProbes() {
	for number := range int32(l.plan.partitions) {
		l.probeProduce(partition{topic, number})
		l.probeFetch(partition{topic, number})
	}
	first := l.rng.IntN(2)
	for i, atVictim := range []bool{l.coordinates, false} {
		l.probeCommits(l.keyAt(kafka.OffsetsTopic, fmt.Sprint("group", i), atVictim))
		l.probeTransactions(l.keyAt(kafka.TransactionStateTopic, fmt.Sprint("writer", i), atVictim), i+1)
		l.probeQueue(l.keyAt(kafka.OffsetsTopic, fmt.Sprint("queue", i), atVictim), partition{topic, int32(first+i) % 2})
	}
	l.probeLeaderAcks()
}

// probeProduce is an idempotent producer with acks=all. A third of its records are large.
func (l *liveness) probeProduce(p partition) {
	c := l.newLoyalClient(fmt.Sprint("produce to ", p))
	producer := noProducer
	var sequence int32
	l.producers = append(l.producers, l.startProbe(c, producePause, func() error {
		if err := c.identify(&producer, p, nil); err != nil {
			return err
		}
		padding := strings.Repeat("x", oneOf(c.rng, 10, 100, mtu))
		s := &sent{value: fmt.Sprintf("p%d-%d|%s", p.number, sequence, padding), producer: int(p.number), number: int(sequence)}
		l.history.sending(p, s)
		offset, err := c.store(produceRequest(p, -1, producer.batch(sequence, s.value)))
		if err != nil {
			return err
		}
		sequence++
		l.history.acked(p, s, offset)
		l.acked.Add(1)
		return nil
	}))
}

// committedEnd returns the end of the records that a client knows to be committed.
func (l *liveness) committedEnd(p partition) int64 { return l.history.ends.before(p, time.Now()).end }

var errBehind = errors.New("the response lacks records that were acknowledged")

// probeFetch reads all acknowledged records. Empty responses of a stale leader do not count.
func (l *liveness) probeFetch(p partition) {
	c := l.newLoyalClient(fmt.Sprint("fetch from ", p))
	var next int64
	l.startProbe(c, 2*producePause, func() error {
		end := l.committedEnd(p)
		return c.retry(func() error {
			records, err := c.fetch(p, next)
			for _, r := range records {
				if r.Offset != next {
					l.fail("invariant 17: %s received offset %d, want %d", c.name, r.Offset, next)
				}
				l.history.at(p, r.Offset, seen{string(r.Value), r.LeaderEpoch, c.name})
				next = r.Offset + 1
			}
			if err == nil && next < end {
				return errBehind
			}
			return err
		})
	})
}

func (c *loyalClient) fetch(p partition, offset int64) ([]*kgo.Record, error) {
	row := kmsg.NewFetchRequestTopicPartition()
	row.Partition = p.number
	row.FetchOffset = offset
	row.PartitionMaxBytes = 1 << 20
	req := &kmsg.FetchRequest{
		Version: 11, ReplicaID: -1, MaxWaitMillis: 500, MinBytes: 1, MaxBytes: 1 << 20, SessionEpoch: -1,
		Topics: []kmsg.FetchRequestTopic{{Topic: p.topic, Partitions: []kmsg.FetchRequestTopicPartition{row}}},
	}
	req.ReplicaState.Default()
	resp, err := sendOnce(c, p, req, func(r *kmsg.FetchResponse) int16 {
		if r.ErrorCode != 0 {
			return r.ErrorCode
		}
		return r.Topics[0].Partitions[0].ErrorCode
	})
	if err != nil {
		return nil, err
	}
	opts := kgo.ProcessFetchPartitionOpts{Topic: p.topic, Partition: p.number, Offset: offset}
	fetched, _ := kgo.ProcessFetchPartition(opts, &resp.Topics[0].Partitions[0], decompressor, nil)
	return fetched.Records, fetched.Err
}

// probeCommits checks that a group still has its last offset, and commits the next one.
func (l *liveness) probeCommits(group string) {
	c := l.newLoyalClient("offset commit of " + group)
	to := groupCoordinator(group)
	offset := int64(-1)
	l.startProbe(c, 3*producePause, func() error {
		read := &kmsg.OffsetFetchRequest{Version: 7, Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}}}
		resp, err := persist(c, to, read, func(r *kmsg.OffsetFetchResponse) int16 { return r.ErrorCode })
		if err != nil {
			return err
		}
		if got := resp.Topics[0].Partitions[0].Offset; got != offset {
			l.fail("invariant 15: %s has offset %d at n%d, but %d was acknowledged", group, got, c.home, offset)
		}
		offset++
		rows := []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}
		commit := &kmsg.OffsetCommitRequest{Version: 8, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: rows}}}
		_, err = persist(c, to, commit, func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		return err
	})
}

// txnProbe commits transactions with records in two partitions, and an offset. The next one can
// begin only when the markers of the last are written, so their delay counts, too.
type txnProbe struct {
	*loyalClient
	id        string
	producer  producerIdentity
	sequences [txnPartitions]int32
}

func (l *liveness) probeTransactions(id string, writer int) {
	x := &txnProbe{loyalClient: l.newLoyalClient("transaction of " + id), id: id, producer: noProducer}
	kind := l.draw(writer, newEpochs, oneEpoch)
	number := 0
	l.startProbe(x.loyalClient, time.Second, func() error {
		if err := x.identify(&x.producer, txnCoordinator(id), &id); err != nil {
			return err
		}
		number++
		t := &transaction{writer: writer, number: number, kind: kind}
		l.txns.mu.Lock()
		l.txns.all = append(l.txns.all, t)
		l.txns.mu.Unlock()
		for _, p := range []int32{0, int32(writer)} {
			if err := x.write(t, p); err != nil {
				return err
			}
		}
		if err := x.addOffset(t); err != nil {
			return err
		}
		return x.commit(t)
	})
}

func (x *txnProbe) write(t *transaction, p int32) error {
	value := fmt.Sprintf("w%d-%d-%d", t.writer, t.number, p)
	t.values = append(t.values, value)
	req := produceRequest(partition{txnTopic, p}, -1, x.producer.batch(x.sequences[p], value))
	req.TransactionID = &x.id
	x.sequences[p]++
	if t.kind == newEpochs {
		req.Version = 12
	} else {
		add := &kmsg.AddPartitionsToTxnRequest{
			Version: 3, TransactionalID: x.id, ProducerID: x.producer.id, ProducerEpoch: x.producer.epoch,
			Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: txnTopic, Partitions: []int32{p}}},
		}
		code := func(r *kmsg.AddPartitionsToTxnResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }
		if _, err := persist(x.loyalClient, txnCoordinator(x.id), add, code); err != nil {
			return err
		}
	}
	_, err := x.store(req)
	return err
}

func (x *txnProbe) addOffset(t *transaction) error {
	rows := []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: int64(t.number), LeaderEpoch: -1}}
	req := &kmsg.TxnOffsetCommitRequest{
		Version: 5, TransactionalID: x.id, Group: txnGroup(t.writer), ProducerID: x.producer.id, ProducerEpoch: x.producer.epoch,
		Generation: -1, Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: txnTopic, Partitions: rows}},
	}
	if t.kind == oneEpoch {
		req.Version = 3
		add := &kmsg.AddOffsetsToTxnRequest{Version: 3, TransactionalID: x.id, Group: req.Group, ProducerID: x.producer.id, ProducerEpoch: x.producer.epoch}
		if _, err := persist(x.loyalClient, txnCoordinator(x.id), add, func(r *kmsg.AddOffsetsToTxnResponse) int16 { return r.ErrorCode }); err != nil {
			return err
		}
	}
	code := func(r *kmsg.TxnOffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }
	_, err := persist(x.loyalClient, groupCoordinator(req.Group), req, code)
	return err
}

func (x *txnProbe) commit(t *transaction) error {
	req := t.kind.transactions().CommitRequest(x.id, x.producer.id, x.producer.epoch)
	t.outcome = unknown
	resp, err := persist(x.loyalClient, txnCoordinator(x.id), req, func(r *kmsg.EndTxnResponse) int16 { return r.ErrorCode })
	if err != nil {
		return err
	}
	t.outcome = committed
	x.occurred(t.kind)
	if t.kind == newEpochs {
		x.producer.id, x.producer.epoch = resp.ProducerID, resp.ProducerEpoch
		clear(x.sequences[:])
	}
	return nil
}

// queueProbe is the only member of a share group. It acquires records of one partition, and accepts
// them.
type queueProbe struct {
	*loyalClient
	group, member             string
	from                      partition
	memberEpoch, sessionEpoch int32
	accepted                  map[int64]bool
}

func (l *liveness) probeQueue(group string, from partition) {
	c := l.newLoyalClient(fmt.Sprintf("share group %s on %s", group, from))
	q := &queueProbe{loyalClient: c, group: group, member: "member-of-" + group, from: from, accepted: map[int64]bool{}}
	l.startProbe(c, time.Second, func() error {
		if err := c.retry(q.heartbeat); err != nil {
			return err
		}
		return c.retry(func() error {
			err := q.consume()
			if err != nil {
				q.sessionEpoch = 0
			}
			if errors.Is(err, kerr.ShareSessionNotFound) {
				return errors.New("the session has ended with its connection")
			}
			return err
		})
	})
}

func (q *queueProbe) heartbeat() error {
	req := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: q.group, MemberID: q.member, MemberEpoch: q.memberEpoch, SubscribedTopicNames: []string{topic}}
	resp, err := sendOnce(q.loyalClient, groupCoordinator(q.group), req, func(r *kmsg.ShareGroupHeartbeatResponse) int16 { return r.ErrorCode })
	if errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.FencedMemberEpoch) {
		q.memberEpoch = 0
		return errors.New("the member has to join again")
	}
	if err == nil {
		q.memberEpoch = resp.MemberEpoch
	}
	return err
}

// consume waits for records while the producers run, and accepts them.
func (q *queueProbe) consume() error {
	for q.run.ctx.Err() == nil {
		batches, err := q.acquire()
		if err != nil {
			return err
		}
		if len(batches) > 0 {
			return q.accept(batches)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

func (q *queueProbe) acquire() (batches []ackBatch, err error) {
	req := &kmsg.ShareFetchRequest{
		Version: 1, GroupID: &q.group, MemberID: &q.member, ShareSessionEpoch: q.sessionEpoch,
		MaxWaitMillis: 500, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: 500, BatchSize: 500,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: q.run.topicID, Partitions: []kmsg.ShareFetchRequestTopicPartition{{Partition: q.from.number}}}},
	}
	q.sessionEpoch++
	var row kmsg.ShareFetchResponseTopicPartition
	_, err = sendOnce(q.loyalClient, q.from, req, func(r *kmsg.ShareFetchResponse) int16 {
		if len(r.Topics) > 0 {
			row = r.Topics[0].Partitions[0]
		}
		return cmp.Or(r.ErrorCode, row.ErrorCode)
	})
	for _, a := range row.AcquiredRecords {
		batches = append(batches, ackBatch{FirstOffset: a.FirstOffset, LastOffset: a.LastOffset, AcknowledgeTypes: []int8{int8(ackAccept)}})
		for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
			if q.accepted[offset] {
				q.fail("invariant 36: %s got offset %d from n%d after its acceptance", q.name, offset, q.home)
			}
		}
	}
	return batches, err
}

func (q *queueProbe) accept(batches []ackBatch) error {
	rows := []kmsg.ShareAcknowledgeRequestTopicPartition{{Partition: q.from.number, AcknowledgementBatches: batches}}
	req := &kmsg.ShareAcknowledgeRequest{
		Version: 1, GroupID: &q.group, MemberID: &q.member, ShareSessionEpoch: q.sessionEpoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: q.run.topicID, Partitions: rows}},
	}
	q.sessionEpoch++
	_, err := sendOnce(q.loyalClient, q.from, req, func(r *kmsg.ShareAcknowledgeResponse) int16 {
		if r.ErrorCode != 0 {
			return r.ErrorCode
		}
		return r.Topics[0].Partitions[0].ErrorCode
	})
	if errors.Is(err, kerr.InvalidRecordState) {
		return errors.New("the member has lost its locks")
	}
	if err != nil {
		return err
	}
	for _, b := range batches {
		for offset := b.FirstOffset; offset <= b.LastOffset; offset++ {
			q.accepted[offset] = true
		}
	}
	return nil
}
