package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/txntest"
)

const (
	ofGroup       = "/v1/consumer-groups/g"
	ofTransaction = "/v1/transactions/payments"
	ofPartition   = "/v1/explain/orders/0"
)

// A situation is something that applications do, and the explanation that their owners then need.
// If alarm is empty, the application is healthy, and its explanation must raise none.
type situation struct {
	stage       func(*lagStage)
	path        string
	alarm, note string
}

func (s *lagStage) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// transact begins a transaction of "payments" that may take 20 s, as librdkafka would.
func (s *lagStage) transact() *kgo.Client {
	producer := s.shop(txntest.OneEpoch.Producer("payments", kgo.TransactionTimeout(20*time.Second))...)
	s.must(producer.BeginTransaction())
	nodetest.MustProduce(s.t, producer, &kgo.Record{Topic: "orders"})
	return producer
}

// addOffsets sends the first of the two requests that commit offsets, and returns the second.
func (s *lagStage) addOffsets(producer *kgo.Client) *kmsg.TxnOffsetCommitRequest {
	id, epoch, err := producer.ProducerID(s.t.Context())
	s.must(err)
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: "payments", Group: "g", ProducerID: id, ProducerEpoch: epoch}
	_, err = add.RequestWith(s.t.Context(), producer)
	s.must(err)
	topic := kmsg.TxnOffsetCommitRequestTopic{Topic: "orders"}
	topic.Partitions = append(topic.Partitions, kmsg.NewTxnOffsetCommitRequestTopicPartition())
	return &kmsg.TxnOffsetCommitRequest{TransactionalID: "payments", Group: "g", ProducerID: id, ProducerEpoch: epoch,
		Generation: -1, Topics: []kmsg.TxnOffsetCommitRequestTopic{topic}}
}

// joinStatic sends the first heartbeat of a static member of the consumer protocol.
func (s *lagStage) joinStatic(member string) {
	join := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	join.Group, join.MemberID, join.InstanceID, join.RebalanceTimeoutMillis = "g", member, new("pod-1"), 60_000
	join.SubscribedTopicNames, join.Topics = []string{"orders"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	_, err := join.RequestWith(s.t.Context(), s.Client(s.t))
	s.must(err)
}

// renamed is an assignor under another name.
type renamed struct {
	kgo.GroupBalancer
	name string
}

func (r renamed) ProtocolName() string { return r.name }

// rollOut starts two static members that read orders, and restarts some with refunds as well.
func (s *lagStage) rollOut(assignor string, restarted int) {
	s.Change(s.t, "POST /v1/topics", `{"name": "refunds"}`)
	s.commit("orders")
	s.protocol = []kgo.Opt{kgo.Balancers(renamed{kgo.RangeBalancer(), assignor})}
	pod := func(i int) kgo.Opt { return kgo.InstanceID(fmt.Sprint("pod-", i)) }
	members := []*kgo.Client{s.member(pod(0)), s.member(pod(1))}
	s.awaitMembers(2)
	for i := range restarted {
		members[i].Close()
		s.member(pod(i), kgo.ConsumeTopics("orders", "refunds"))
		time.Sleep(10 * time.Second)
	}
}

func (s *lagStage) compacted(config string) {
	s.Change(s.t, "PATCH /v1/topics/orders", `{"config": {"cleanup.policy": "compact"`+config+`}}`)
	for range 2 {
		nodetest.MustProduce(s.t, s.shop(), &kgo.Record{Topic: "orders", Key: []byte("key"), Value: []byte("value")})
	}
}

var situations = map[string]situation{
	"a producer hangs before it sends offsets": {path: ofTransaction, alarm: "send_offsets_to_transaction",
		stage: func(s *lagStage) {
			s.addOffsets(s.transact())
			time.Sleep(10 * time.Second)
		}},
	"it hangs beyond its timeout": {path: ofTransaction, alarm: "timed out", note: "send_offsets_to_transaction",
		stage: func(s *lagStage) {
			s.addOffsets(s.transact())
			time.Sleep(30 * time.Second)
		}},
	"a slow producer has sent its offsets": {path: ofTransaction, stage: func(s *lagStage) {
		producer := s.transact()
		_, err := s.addOffsets(producer).RequestWith(s.t.Context(), producer)
		s.must(err)
		time.Sleep(10 * time.Second)
	}},
	"a transaction times out": {path: ofTransaction, alarm: "timed out 10s ago, after 20s", stage: func(s *lagStage) {
		s.transact()
		time.Sleep(30 * time.Second)
		if _, text := s.Get(s.t, "/metrics"); !strings.Contains(text, "chronik_transactions_timed_out_total 1\n") {
			s.t.Error("the timeout is not counted")
		}
	}},
	"its successor works": {path: ofTransaction, note: "timed out", stage: func(s *lagStage) {
		s.transact()
		time.Sleep(30 * time.Second)
		s.must(s.transact().EndTransaction(s.t.Context(), kgo.TryCommit))
	}},
	"a producer is replaced": {path: ofTransaction, note: "a new producer", stage: func(s *lagStage) {
		s.transact()
		s.must(s.transact().EndTransaction(s.t.Context(), kgo.TryCommit))
	}},
	"a killed static member keeps its ID": {path: ofGroup, alarm: `keeps the group.instance.id "pod-1"`,
		stage: func(s *lagStage) {
			s.commit("orders")
			s.joinStatic("killed")
			s.joinStatic("successor")
		}},
	"its successor has the ID now": {path: ofGroup, note: "had to wait for its group.instance.id",
		stage: func(s *lagStage) {
			s.commit("orders")
			s.joinStatic("killed")
			s.joinStatic("successor")
			leave := kmsg.NewPtrConsumerGroupHeartbeatRequest()
			leave.Group, leave.MemberID, leave.InstanceID, leave.MemberEpoch = "g", "killed", new("pod-1"), -1
			_, err := leave.RequestWith(s.t.Context(), s.Client(s.t))
			s.must(err)
			s.joinStatic("successor")
		}},
	"an offset is beyond the end": {path: ofGroup, alarm: "GROUP --topic orders/0 --to", note: "orders/1",
		stage: func(s *lagStage) {
			var at kadm.Offsets
			at.AddOffset("orders", 0, 99, -1)
			s.must(kadm.NewClient(s.Client(s.t)).CommitAllOffsets(s.t.Context(), "g", at))
		}},
	"an empty partition has got its start offset": {path: ofGroup, stage: func(s *lagStage) {
		s.produce(1)
		m := s.member()
		s.must(m.CommitRecords(s.t.Context(), m.PollFetches(s.t.Context()).Records()...))
		time.Sleep(time.Second)
	}},
	"its records are older than the group": {path: ofGroup, note: "orders/1,", stage: func(s *lagStage) {
		s.produce(0, 5)
		s.commit("orders/0")
		s.member(kgo.DisableAutoCommit())
		time.Sleep(time.Minute)
		s.wantDoubt("missing commits", "never committed in orders/1")
	}},
	"a record has only just arrived there": {path: ofGroup, note: "orders/1,", stage: func(s *lagStage) {
		s.produce(0, 5)
		s.commit("orders/0")
		s.member(kgo.DisableAutoCommit())
		time.Sleep(time.Minute)
		s.produce(0, 3)
	}},
	"a member is stuck at the first record": {path: ofGroup, alarm: "never committed in orders/1, although records",
		stage: func(s *lagStage) {
			s.commit("orders/0")
			s.member(kgo.DisableAutoCommit())
			for range 8 {
				time.Sleep(10 * time.Second)
				s.produce(0, 5)
			}
		}},
	"a group has just started": {path: ofGroup, note: "orders/0, orders/1,", stage: func(s *lagStage) {
		s.produce(5)
		s.member()
		s.awaitMembers(1)
		s.wantDoubt("missing commits", "may just have started")
	}},
	"its group is stopped": {path: ofGroup, note: "no committed offset in orders/1,", stage: func(s *lagStage) {
		s.commit("orders/0")
		s.produce(0, 5)
	}},
	"a static member gets a new topic": {path: ofGroup, note: "refunds/0",
		stage: func(s *lagStage) { s.rollOut("range", 1) }},
	"Kafka Streams is half rolled out": {path: ofGroup, alarm: "refunds, but none has a partition of it: the static",
		stage: func(s *lagStage) { s.rollOut("stream", 1) }},
	"Kafka Streams is rolled out": {path: ofGroup, stage: func(s *lagStage) { s.rollOut("stream", 2) }},
	"a compacted topic is quiet": {path: ofPartition, note: "--config max.compaction.lag.ms=3600000",
		stage: func(s *lagStage) { s.compacted("") }},
	"its compaction has a limit": {path: ofPartition, note: "at most for 1 min",
		stage: func(s *lagStage) { s.compacted(`, "max.compaction.lag.ms": "60000"`) }},
	"it has been compacted": {path: ofPartition, stage: func(s *lagStage) {
		s.compacted(`, "max.compaction.lag.ms": "10000"`)
		nodetest.AwaitJSON(s.t, s.Node, ofPartition, func(e api.Explanation) bool { return len(e.Notes) == 0 })
	}},
}

// An application that makes no progress is never told that it waits for nothing, and a healthy one
// gets no alarm. TestCausesOfLag has the stalls that show as lag.
func TestExplanationsOfTraps(t *testing.T) {
	type explanation struct {
		WaitsFor      []string `json:"waits_for"`
		Causes, Notes []string
		Lag           int64
	}
	for name, c := range situations {
		nodetest.Sub(t, name, func(t *testing.T) {
			s := newLagStage(t)
			c.stage(s)
			e := nodetest.ViewOf[explanation](t, s.Node, c.path)
			alarms := e.Causes
			if c.path != ofTransaction { // any open transaction waits for its producer
				alarms = append(alarms, e.WaitsFor...)
			}
			for want, got := range map[*string][]string{&c.alarm: alarms, &c.note: e.Notes} {
				if (*want == "") != (len(got) == 0) || !strings.Contains(strings.Join(got, "\n"), *want) {
					t.Errorf("got %q, want %q", got, *want)
				}
			}
			if e.Lag != 0 {
				t.Errorf("the lag is %d", e.Lag)
			}
			s.AwaitProblems(t)
		})
	}
}

// A consumer of a deleted topic learns that its position is gone, even if the nodes restart.
func TestRecreatedTopicEndsOldEpochs(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		adm := kadm.NewClient(c.Client())
		restart := func() {
			for i := range c.Nodes {
				c.Stop(i)
			}
			c.StartAll()
			c.AwaitReady()
		}
		nodetest.CreateReplicated(t, adm, "orders")
		restart()
		old := c.Nodes[0].Handlers.Store.Image().Topic("orders").Partitions.At(0)
		if _, err := adm.DeleteTopic(t.Context(), "orders"); err != nil || old.LeaderEpoch == 0 {
			t.Fatalf("the deletion in epoch %d: %v", old.LeaderEpoch, err)
		}
		restart()
		nodetest.CreateReplicated(t, adm, "orders")
		nodetest.ProduceTo(t, c.Nodes[0], "orders", 0, 30)
		var ask kadm.OffsetForLeaderEpochRequest
		ask.Add("orders", 0, int32(old.LeaderEpoch))
		ends, err := kadm.NewClient(c.Client()).OffsetForLeaderEpoch(t.Context(), ask)
		if end := ends["orders"][0]; err != nil || end.Err != nil || end.EndOffset != 0 {
			t.Errorf("the old epoch ends at %+v: %v", end, err)
		}
	})
}
