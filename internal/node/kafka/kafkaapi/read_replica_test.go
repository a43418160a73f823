package kafkaapi

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

func (c *dataCluster) fetchFrom(version int16, req *kmsg.FetchRequest, rack string) kmsg.FetchResponseTopicPartition {
	c.t.Helper()
	req.Rack = rack
	return c.fetchCall(version, req).Topics[0].Partitions[0]
}

// The leader refers a consumer to the in-sync replica in its rack that has the offset (KIP-392,
// version 11). Otherwise it returns records itself.
func TestLeaderReturnsReplicaInRack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		c.addBroker(2, "r2")
		c.addBroker(3, "r3")
		topic := c.assign("orders", []kafka.BrokerID{1, 2, 3})
		p, err := c.Replicas.Partition(topic.TopicPartition(0))
		if err != nil {
			t.Fatal(err)
		}
		produce := func(value string) {
			c.wantCode("produce", c.produceOne(topic, 1, batchOf(nil, value)).ErrorCode, nil)
		}
		follow := func(id kafka.BrokerID) replica.Session {
			_, epoch, _ := p.Leader()
			d := p.Follow(replica.FollowRequest{Follower: id, BrokerEpoch: c.Store.Image().Broker(id).Epoch, LeaderEpoch: epoch, LastEpoch: kafka.NoLeaderEpoch})
			if d.Session == nil {
				t.Fatalf("follow: %+v", d)
			}
			return d.Session
		}
		two, three := follow(2), follow(3)
		produce("a")
		ack := func(s replica.Session, end kafka.Offset) {
			if err := s.Acked(end, 0); err != nil {
				t.Fatal(err)
			}
		}
		ack(two, 1)
		ack(three, 1)
		check := func(what string, version int16, rack string, from int64, want int32) {
			t.Helper()
			req := fetchOf(topic, from)
			req.MaxWaitMillis = 0
			got := c.fetchFrom(version, req, rack)
			if got.ErrorCode != 0 || got.PreferredReadReplica != want || (len(got.RecordBatches) > 0) != (want < 0 && from < got.HighWatermark) {
				t.Errorf("%s: %s, replica %d, %d bytes; want replica %d", what, codeName(got.ErrorCode), got.PreferredReadReplica, len(got.RecordBatches), want)
			}
			if want >= 0 && (got.HighWatermark != int64(p.HighWatermark()) || got.LogStartOffset != 0) {
				t.Errorf("%s: %+v", what, got)
			}
		}
		for _, v := range []int16{11, 12, 13, 18} {
			check("the rack of 2", v, "r2", 0, 2)
		}
		check("the rack of 3", 12, "r3", 0, 3)
		check("before version 11", 10, "r2", 0, -1)
		check("no rack", 12, "", 0, -1)
		check("rack without brokers", 12, "r9", 0, -1)
		check("at the end", 12, "r2", 1, 2)
		produce("b")
		ack(three, 2)
		check("offset that 2 does not have", 12, "r2", 2, -1)
		check("offset that 3 has", 12, "r3", 2, 3)

		req := fetchOf(topic, 0)
		req.MaxWaitMillis, req.Rack = 60_000, "r2"
		began := time.Now()
		if got := c.fetchCall(12, req).Topics[0].Partitions[0]; got.PreferredReadReplica != 2 || time.Since(began) > 30*time.Second {
			t.Errorf("replica %d after %v", got.PreferredReadReplica, time.Since(began))
		}
		// A session receives the replica with each fetch, although nothing else has changed.
		req.SessionEpoch, req.MaxWaitMillis = 0, 0
		session := c.fetchCall(12, req)
		for epoch := int32(1); epoch < 3; epoch++ {
			again := kmsg.NewPtrFetchRequest()
			again.MaxBytes, again.SessionID, again.SessionEpoch, again.Rack = 1<<20, session.SessionID, epoch, "r2"
			got := c.fetchCall(12, again)
			if len(got.Topics) != 1 || got.Topics[0].Partitions[0].PreferredReadReplica != 2 {
				t.Errorf("session epoch %d: %+v", epoch, got)
			}
		}
		c.fence(2, true)
		if err := c.waitApplied(t.Context()); err != nil {
			t.Fatal(err)
		}
		check("a fenced replica", 12, "r2", 0, -1)
		stale := fetchOf(topic, 0)
		stale.Topics[0].Partitions[0].CurrentLeaderEpoch = 99
		c.wantCode("an unknown epoch", c.fetchFrom(12, stale, "r3").ErrorCode, kafka.ErrUnknownLeaderEpoch)
	})
}

// A follower serves consumers from version 11, up to the high watermark that it knows.
func TestFetchFromFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		c.addBroker(2, "r2")
		topic := c.assign("orders", []kafka.BrokerID{2, 1})
		p, err := c.Replicas.Partition(topic.TopicPartition(0))
		if err != nil {
			t.Fatal(err)
		}
		_, epoch, _ := p.Leader()
		send := func(base, hw kafka.Offset, value string) {
			b := bytes.Clone(batchOf(nil, value))
			record.Batch(b).SetBaseOffset(base)
			record.Batch(b).SetLeaderEpoch(epoch)
			if err := p.AppendFollower(epoch, base, b, hw, 0, false); err != nil {
				t.Fatal(err)
			}
		}
		send(0, 0, "a")
		send(1, 1, "b")
		req := fetchOf(topic, 0)
		req.MaxWaitMillis = 60_000
		got := c.fetchFrom(12, req, "r1") // waits until the records below the watermark are durable
		if v := values(t, got.RecordBatches); got.ErrorCode != 0 || len(v) != 1 || v[0] != "a" || got.HighWatermark != 1 || got.PreferredReadReplica != -1 {
			t.Errorf("%s, %q, watermark %d, replica %d", codeName(got.ErrorCode), v, got.HighWatermark, got.PreferredReadReplica)
		}
		c.wantCode("before version 11", c.fetchFrom(10, fetchOf(topic, 0), "").ErrorCode, kafka.ErrNotLeaderOrFollower)
		if l := c.list(5, listOf(topic, -1)); l.ErrorCode != kafka.ErrNotLeaderOrFollower.Code {
			t.Errorf("list offsets: %s", codeName(l.ErrorCode))
		}
		next := fetchOf(topic, 1)
		next.MaxWaitMillis = 60_000
		done := make(chan *kmsg.FetchResponse, 1)
		reply := c.dispatch(12, next)
		go func() { done <- c.fetchReply(12, reply) }()
		time.Sleep(10 * time.Millisecond)
		if err := p.FollowerWatermark(epoch, 2, 0); err != nil {
			t.Fatal(err)
		}
		if v := values(t, (<-done).Topics[0].Partitions[0].RecordBatches); len(v) != 1 || v[0] != "b" {
			t.Errorf("after the watermark moved: %q", v)
		}
		fenced := fetchOf(topic, 0)
		fenced.Topics[0].Partitions[0].CurrentLeaderEpoch = int32(epoch) + 5
		c.wantCode("a newer epoch", c.fetchFrom(12, fenced, "").ErrorCode, kafka.ErrUnknownLeaderEpoch)
	})
}

// A follower outside the ISR names the leader, unless the client needs new metadata anyway.
func TestFollowerSendsConsumersBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		c.addBroker(2, "r2")
		topic := c.assign("orders", []kafka.BrokerID{2, 1})
		p := topic.Partitions.At(0)
		shrink := metadata.UpdateISR{Partition: topic.TopicPartition(0), LeaderEpoch: p.LeaderEpoch,
			Base: p.PartitionEpoch, ISR: []metadata.ISRMember{{Broker: 2, Epoch: c.Store.Image().Broker(2).Epoch}}}
		if _, err := c.Store.UpdateISR(t.Context(), shrink); err != nil {
			t.Fatal(err)
		}
		if err := c.waitApplied(t.Context()); err != nil {
			t.Fatal(err)
		}
		for epoch, want := range map[kafka.LeaderEpoch]int32{
			p.LeaderEpoch:       2,
			kafka.NoLeaderEpoch: 2, // as from librdkafka 2.0
			p.LeaderEpoch + 1:   -1,
		} {
			req := fetchOf(topic, 0)
			req.Topics[0].Partitions[0].CurrentLeaderEpoch = int32(epoch)
			began := time.Now()
			if got := c.fetchFrom(11, req, "r1"); got.ErrorCode == 0 || got.PreferredReadReplica != want {
				t.Errorf("epoch %d: %s, replica %d", epoch, codeName(got.ErrorCode), got.PreferredReadReplica)
			}
			if want >= 0 && time.Since(began) == 0 {
				t.Errorf("epoch %d: a consumer would go back and forth without a pause", epoch)
			}
		}
	})
}

// Tools that look for hanging transactions on a broker ask it for the producers of all its
// replicas.
func TestDescribeProducersOfFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		c.addBroker(2, "r2")
		topic := c.assign("orders", []kafka.BrokerID{2, 1})
		elsewhere := c.assign("elsewhere", []kafka.BrokerID{2})
		p, err := c.Replicas.Partition(topic.TopicPartition(0))
		if err != nil {
			t.Fatal(err)
		}
		_, epoch, _ := p.Leader()
		b := bytes.Clone(batchOf(func(b *record.Builder) {
			b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = 7, 3, 0, true
		}, "a", "b"))
		record.Batch(b).SetLeaderEpoch(epoch)
		if err := p.AppendFollower(epoch, 0, b, 0, 0, false); err != nil {
			t.Fatal(err)
		}
		describe := func(topic string) kmsg.DescribeProducersResponseTopicPartition {
			req := kmsg.NewPtrDescribeProducersRequest()
			rt := kmsg.NewDescribeProducersRequestTopic()
			rt.Topic, rt.Partitions = topic, []int32{0}
			req.Topics = append(req.Topics, rt)
			return call[*kmsg.DescribeProducersResponse](c.cluster, 0, req).Topics[0].Partitions[0]
		}
		got := describe("orders")
		c.wantCode("a follower", got.ErrorCode, nil)
		if len(got.ActiveProducers) != 1 || got.ActiveProducers[0].ProducerID != 7 || got.ActiveProducers[0].ProducerEpoch != 3 ||
			got.ActiveProducers[0].LastSequence != 1 || got.ActiveProducers[0].CurrentTxnStartOffset != 0 {
			t.Errorf("%+v", got.ActiveProducers)
		}
		c.wantCode("not a replica", describe(elsewhere.Name).ErrorCode, kafka.ErrNotLeaderOrFollower)
	})
}
