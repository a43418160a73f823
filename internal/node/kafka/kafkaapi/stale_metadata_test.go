package kafkaapi

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/testing/coordtest"
	"chronik/internal/testing/testkit"
)

// lagging is a metadata store that returns an old image until a barrier runs.
type lagging struct {
	metadata.Store
	old   *metadata.Image
	fresh atomic.Bool
}

func (l *lagging) Image() *metadata.Image {
	if l.fresh.Load() {
		return l.Store.Image()
	}
	return l.old
}

func (l *lagging) Barrier(ctx context.Context) error {
	err := l.Store.Barrier(ctx)
	l.fresh.Store(true)
	return err
}

// A topic created through another node is not reported as unknown.
func TestUnknownTopicWaitsForBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		old := c.Store.Image()
		topic := c.create("orders", 1)
		real := c.Store
		for name, ask := range map[string]func() int16{
			"fetch by name": func() int16 { return c.fetchCall(12, fetchOf(topic, 0)).Topics[0].Partitions[0].ErrorCode },
			"fetch by ID":   func() int16 { return c.fetchCall(13, fetchOf(topic, 0)).Topics[0].Partitions[0].ErrorCode },
			"list offsets":  func() int16 { return c.list(5, listOf(topic, -1)).ErrorCode },
		} {
			c.Store = &lagging{Store: real, old: old}
			c.wantCode(name, ask(), nil)
		}
		for _, version := range []int16{9, 12, 13} {
			c.Store = &lagging{Store: real, old: old}
			resp := call[*kmsg.ProduceResponse](c.cluster, version, produceOf(topic, -1, batchOf(nil, "v")))
			c.wantCode("produce", resp.Topics[0].Partitions[0].ErrorCode, nil)
		}
		c.Store = real
		c.mustProduce(topic, "v")
	})
}

// electing is a metadata store in which a barrier shows the result of an election.
type electing struct {
	metadata.Store
	elect func()
}

func (e *electing) Barrier(ctx context.Context) error {
	e.elect()
	return e.Store.Barrier(ctx)
}

// The former leader may send a producer to the new one before that has the result of the election.
func TestNewLeaderDoesNotRefuseProducers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		c.addBroker(2, "")
		topic := c.assign("orders", []kafka.BrokerID{2, 1})
		real, elections := c.Store, 0
		c.Store = &electing{real, func() {
			elections++
			c.Store = real
			c.fence(2, true)
		}}
		c.wantCode("produce", c.produceOne(topic, 1, batchOf(nil, "v")).ErrorCode, nil)
		if elections != 1 {
			t.Errorf("%d barriers", elections)
		}
	})
}

// isolated is a metadata store that cannot confirm that it is current.
type isolated struct{ metadata.Store }

func (isolated) Barrier(context.Context) error { return metadata.ErrClosed }

// A consumer may have an offset from the next leader, which the former one lacks.
// OFFSET_OUT_OF_RANGE would make it start again.
func TestFormerLeaderDoesNotResetConsumers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		real := c.Store
		for _, tc := range []struct {
			store metadata.Store
			want  *kafka.Error
		}{
			{real, kafka.ErrOffsetOutOfRange},
			{isolated{real}, kafka.ErrNotLeaderOrFollower},
		} {
			c.Store = tc.store
			c.wantCode("fetch above the log end", c.fetchCall(12, fetchOf(topic, 5)).Topics[0].Partitions[0].ErrorCode, tc.want)
		}
	})
}

// Stale metadata may not say that deleted topics are kept, so neither a deletion nor its dry run
// relies on them.
func TestDeletionNeedsCurrentMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		c.Store = isolated{c.Store}
		deletion := kmsg.NewPtrDeleteTopicsRequest()
		deletion.Topics = []kmsg.DeleteTopicsRequestTopic{{TopicID: topic.ID}}
		for name, req := range map[string]kmsg.Request{"deletion": deletion, "dry run": CheckDeletions([]kafka.TopicID{topic.ID})} {
			if resp := call[*kmsg.DeleteTopicsResponse](c.cluster, 6, req); resp.Topics[0].ErrorCode == 0 || c.Store.Image().Topic("orders") == nil {
				t.Errorf("the %s has succeeded: %+v", name, resp.Topics)
			}
		}
	})
}

// Requests of one connection are stored in order, although the first ones arrive before this node
// knows the topic and the later ones after.
func TestDeferredProduceKeepsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		old := c.Store.Image()
		topic := c.create("orders", 1)
		store := &lagging{Store: c.Store, old: old}
		c.Store = store
		var replies []Reply
		send := func(acks int16, value string) {
			replies = append(replies, c.dispatch(9, produceOf(topic, acks, batchOf(nil, value))))
		}
		send(-1, "first")
		send(0, "second")
		store.fresh.Store(true) // applied meanwhile, without a barrier
		send(-1, "third")
		other := c.conn
		c.conn = &Conn{Listener: other.Listener, Local: other.Local}
		if resp := c.dispatch(9, produceOf(topic, -1, batchOf(nil, "of another connection")))(t.Context()); resp.Message == nil {
			t.Fatal("blocked by another connection")
		}
		c.conn = other
		for i, reply := range replies {
			resp := reply(t.Context())
			if m, ok := resp.Message.(*kmsg.ProduceResponse); ok {
				c.wantCode("produce", m.Topics[0].Partitions[0].ErrorCode, nil)
			} else if i != 1 || resp.Close {
				t.Errorf("reply %d: %+v", i, resp)
			}
		}
		if n := c.conn.deferredProduces.Load(); n != 0 {
			t.Errorf("%d requests still count as deferred", n)
		}
		c.mustProduce(topic, "fourth")
		got := values(t, c.fetchCall(12, fetchOf(topic, 0)).Topics[0].Partitions[0].RecordBatches)
		want := []string{"of another connection", "first", "second", "third", "fourth"}
		if len(got) != len(want) {
			t.Fatalf("got %q, want %q", got, want)
		}
		for i := range want {
			if got[i] != want[i] {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
	})
}

// alone is a metadata store without a controller.
type alone struct{ metadata.Store }

func (alone) Barrier(context.Context) error { return kafka.ErrRequestTimedOut.With("no controller") }

func (alone) Controller() kafka.BrokerID { return kafka.NoLeader }

func (a alone) CreateTopics(_ context.Context, topics []metadata.CreateTopic, _ bool) []metadata.CreateTopicResult {
	results := make([]metadata.CreateTopicResult, len(topics))
	for i := range results {
		results[i].Err = kafka.ErrNotController
	}
	return results
}

func (alone) SetConfig(context.Context, metadata.SetConfig, bool) error {
	return kafka.ErrNotController
}

// Without a controller, unknown topics are reported with a retriable error, without a long wait.
func TestUnknownTopicWithoutController(t *testing.T) {
	synctest.Test(t, withoutAController)
}

func withoutAController(t *testing.T) {
	c := newData(t)
	topic := c.create("orders", 1)
	c.deleteTopic(topic)
	c.Store = alone{c.Store}
	describe := kmsg.NewPtrDescribeTopicPartitionsRequest()
	describe.ResponsePartitionLimit = 10
	describe.Topics = append(describe.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: "orders"})
	configs := kmsg.NewPtrDescribeConfigsRequest()
	configs.Resources = append(configs.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "orders"})
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	alter.Resources = append(alter.Resources, kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "orders"})
	remove := kmsg.NewPtrDeleteTopicsRequest()
	remove.Topics = append(remove.Topics, kmsg.DeleteTopicsRequestTopic{Topic: kmsg.StringPtr("orders")})
	create := kmsg.NewPtrCreateTopicsRequest()
	create.TimeoutMillis = 1000
	create.Topics = append(create.Topics, kmsg.CreateTopicsRequestTopic{Topic: "new", NumPartitions: 1, ReplicationFactor: 1})
	auto := metadataRequest(12, "new")
	auto.AllowAutoTopicCreation = true
	byID := metadataRequest(12)
	byID.Topics = append(byID.Topics, kmsg.MetadataRequestTopic{TopicID: topic.ID})
	began := time.Now()
	for _, tc := range []struct {
		name string
		want *kafka.Error
		got  func() int16
	}{
		{"fetch by name", kafka.ErrNotLeaderOrFollower, func() int16 { return c.fetchCall(12, fetchOf(topic, 0)).Topics[0].Partitions[0].ErrorCode }},
		{"fetch by ID", kafka.ErrNotLeaderOrFollower, func() int16 { return c.fetchCall(18, fetchOf(topic, 0)).Topics[0].Partitions[0].ErrorCode }},
		{"produce", kafka.ErrNotLeaderOrFollower, func() int16 {
			return call[*kmsg.ProduceResponse](c.cluster, 13, produceOf(topic, -1, batchOf(nil, "v"))).Topics[0].Partitions[0].ErrorCode
		}},
		{"list offsets", kafka.ErrNotLeaderOrFollower, func() int16 { return c.list(5, listOf(topic, -1)).ErrorCode }},
		{"metadata", kafka.ErrLeaderNotAvailable, func() int16 {
			return call[*kmsg.MetadataResponse](c.cluster, 12, metadataRequest(12, "orders")).Topics[0].ErrorCode
		}},
		{"metadata by ID", kafka.ErrLeaderNotAvailable, func() int16 { return call[*kmsg.MetadataResponse](c.cluster, 12, byID).Topics[0].ErrorCode }},
		{"an invalid name", kafka.ErrInvalidTopic, func() int16 {
			return call[*kmsg.MetadataResponse](c.cluster, 12, metadataRequest(12, "no good")).Topics[0].ErrorCode
		}},
		{"auto-creation", kafka.ErrLeaderNotAvailable, func() int16 { return call[*kmsg.MetadataResponse](c.cluster, 12, auto).Topics[0].ErrorCode }},
		{"describe topic partitions", kafka.ErrLeaderNotAvailable, func() int16 {
			return call[*kmsg.DescribeTopicPartitionsResponse](c.cluster, 0, describe).Topics[0].ErrorCode
		}},
		{"describe configs", kafka.ErrRequestTimedOut, func() int16 { return call[*kmsg.DescribeConfigsResponse](c.cluster, 4, configs).Resources[0].ErrorCode }},
		{"alter configs", kafka.ErrRequestTimedOut, func() int16 {
			return call[*kmsg.IncrementalAlterConfigsResponse](c.cluster, 1, alter).Resources[0].ErrorCode
		}},
		{"delete topics", kafka.ErrRequestTimedOut, func() int16 { return call[*kmsg.DeleteTopicsResponse](c.cluster, 6, remove).Topics[0].ErrorCode }},
		{"create topics", kafka.ErrRequestTimedOut, func() int16 { return call[*kmsg.CreateTopicsResponse](c.cluster, 7, create).Topics[0].ErrorCode }},
	} {
		c.wantCode(tc.name, tc.got(), tc.want)
	}
	// Only the creation (1 s) and the auto-creation (5 s) wait.
	if took := time.Since(began); took > 7*time.Second {
		t.Errorf("took %v", took)
	}
}

// mute is a metadata store that waits for a controller until its context ends.
type mute struct{ alone }

func (mute) SetConfig(ctx context.Context, _ metadata.SetConfig, _ bool) error {
	<-ctx.Done()
	return kafka.ErrRequestTimedOut
}

// Without a controller, a request ends within its timeout, however many resources it names.
func TestAlterConfigsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.Store = mute{alone{c.Store}}
		incremental, replacing := kmsg.NewPtrIncrementalAlterConfigsRequest(), kmsg.NewPtrAlterConfigsRequest()
		for _, group := range []string{"a", "b", "c", "d"} {
			name, value := "consumer.session.timeout.ms", "50000"
			incremental.Resources = append(incremental.Resources, kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig,
				ResourceName: group, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}})
			replacing.Resources = append(replacing.Resources, kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig,
				ResourceName: group, Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: name, Value: &value}}})
		}
		began := time.Now()
		for _, r := range call[*kmsg.IncrementalAlterConfigsResponse](c, 1, incremental).Resources {
			c.wantCode("incremental, group "+r.ResourceName, r.ErrorCode, kafka.ErrRequestTimedOut)
		}
		for _, r := range call[*kmsg.AlterConfigsResponse](c, 2, replacing).Resources {
			c.wantCode("replacing, group "+r.ResourceName, r.ErrorCode, kafka.ErrRequestTimedOut)
		}
		if took := time.Since(began); took > 61*time.Second {
			t.Errorf("took %v", took)
		}
	})
}

// A leader epoch newer than this node's metadata is refused only after a barrier.
func TestNewerEpochWaitsForBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		c.mustProduce(topic, "v")
		real := c.Store
		old := real.Image()
		store := &lagging{Store: real, old: old}
		c.Store = store
		req := fetchOf(topic, 0)
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = int32(topic.Partitions.At(0).LeaderEpoch) + 1
		p := c.fetchCall(12, req).Topics[0].Partitions[0]
		c.wantCode("unknown epoch", p.ErrorCode, kafka.ErrUnknownLeaderEpoch)
		if !store.fresh.Load() {
			t.Error("refused without a barrier")
		}
	})
}

// For a moment, an unreachable broker is not returned as leader or coordinator.
func TestUnreachableBrokersAreNotReturned(t *testing.T) {
	synctest.Test(t, theDeadAreNotNamed)
}

func theDeadAreNotNamed(t *testing.T) {
	c := newGroupCluster(t, true)
	c.addBroker(2, "")
	c.assign("led-by-1", []kafka.BrokerID{1, 2})
	c.assign("led-by-2", []kafka.BrokerID{2, 1})
	offsets := c.assign(kafka.OffsetsTopic, []kafka.BrokerID{2, 1})
	var lost atomic.Bool
	c.Unreachable = func(id kafka.BrokerID) bool { return lost.Load() && id == 2 }
	describe := kmsg.NewPtrDescribeTopicPartitionsRequest()
	describe.ResponsePartitionLimit = 10
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.CoordinatorKeys = []string{"g"}
	ask := map[string]func() int32{
		"metadata": func() int32 {
			return call[*kmsg.MetadataResponse](c, 12, metadataRequest(12, "led-by-2")).Topics[0].Partitions[0].Leader
		},
		"describe topic partitions": func() int32 {
			return call[*kmsg.DescribeTopicPartitionsResponse](c, 0, describe).Topics[2].Partitions[0].LeaderID
		},
		"find coordinator": func() int32 { return call[*kmsg.FindCoordinatorResponse](c, 4, find).Coordinators[0].NodeID },
	}
	within := func(what string, want int32, atLeast, atMost time.Duration) {
		for name, ask := range ask {
			want := want
			if what == "no election" && name == "find coordinator" {
				want = -1 // COORDINATOR_NOT_AVAILABLE: the client retries soon
			}
			began := time.Now()
			if got := ask(); got != want {
				t.Errorf("%s, %s: broker %d, want %d", what, name, got, want)
			}
			if took := time.Since(began); took < atLeast || took > atMost {
				t.Errorf("%s, %s: took %v", what, name, took)
			}
		}
	}
	within("all reachable", 2, 0, 0)
	lost.Store(true)
	within("no election", 2, electionMillis*time.Millisecond, electionMillis*time.Millisecond)
	began := time.Now()
	call[*kmsg.MetadataResponse](c, 12, metadataRequest(12, "led-by-1"))
	if took := time.Since(began); took != 0 {
		t.Errorf("another leader's topic took %v", took)
	}
	time.AfterFunc(100*time.Millisecond, func() { lost.Store(false) })
	began = time.Now()
	call[*kmsg.MetadataResponse](c, 12, metadataRequest(12, "led-by-2"))
	if took := time.Since(began); took > 100*time.Millisecond+electionPoll {
		t.Errorf("waited for a reachable broker: %v", took)
	}
	lost.Store(true)
	fenced := make(chan struct{})
	time.AfterFunc(100*time.Millisecond, func() {
		defer close(fenced)
		c.fence(2, true)
	})
	within("decided", 1, 0, 100*time.Millisecond)
	<-fenced
	if p := c.Store.Image().Partition(offsets.TopicPartition(0)); p.Leader != 1 {
		t.Errorf("%+v", p)
	}
}

// A node that does not know that it coordinates a group waits for a barrier before it returns
// NOT_COORDINATOR. Without a controller it returns NOT_COORDINATOR, on which all clients look for
// the coordinator again.
func TestNotCoordinatorWaitsForBarrier(t *testing.T) {
	synctest.Test(t, groupsBehind)
}

func groupsBehind(t *testing.T) {
	c := newCluster(t, "group.initial.rebalance.delay.ms=1", "offsets.topic.num.partitions=1")
	real, old := c.Store, c.Store.Image()
	logs := &coordtest.Logs{}
	store := &lagging{Store: real, old: old}
	serve := func() (stop func()) {
		c.Groups = group.NewService(group.Options{NodeID: 1, Store: c.Store, Open: logs.Open, Config: c.Config, Clock: c.Clock, Logger: c.Logger})
		return testkit.Run(t, c.Groups.Run)
	}
	stop := serve()
	c.findGroup("g")
	c.member("g", 9)
	stop()
	c.Store = store
	store.fresh.Store(true)
	serve()
	synctest.Wait() // it coordinates the group, but its image is old
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID = "g", "nobody"
	heartbeat := kmsg.NewPtrHeartbeatRequest()
	heartbeat.Group, heartbeat.MemberID = "g", "nobody"
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group, leave.MemberID = "g", "nobody"
	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group, commit.MemberID, commit.Generation = "h", "", -1
	row := kmsg.NewOffsetCommitRequestTopic()
	row.Topic = kafka.OffsetsTopic
	row.Partitions = append(row.Partitions, kmsg.NewOffsetCommitRequestTopicPartition())
	commit.Topics = append(commit.Topics, row)
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Group = "h"
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Groups = []string{"g"}
	remove := kmsg.NewPtrDeleteGroupsRequest()
	remove.Groups = []string{"g"}
	forget := kmsg.NewPtrOffsetDeleteRequest()
	forget.Group = "g"
	for _, tc := range []struct {
		name string
		want *kafka.Error
		got  func() int16
	}{
		{"join", nil, func() int16 { return call[*kmsg.JoinGroupResponse](c, 3, joinRequest("i", "")).ErrorCode }},
		{"sync", kafka.ErrUnknownMemberID, func() int16 { return call[*kmsg.SyncGroupResponse](c, 3, sync).ErrorCode }},
		{"heartbeat", kafka.ErrUnknownMemberID, func() int16 { return call[*kmsg.HeartbeatResponse](c, 3, heartbeat).ErrorCode }},
		{"leave", kafka.ErrUnknownMemberID, func() int16 { return call[*kmsg.LeaveGroupResponse](c, 2, leave).ErrorCode }},
		{"commit", nil, func() int16 { return call[*kmsg.OffsetCommitResponse](c, 8, commit).Topics[0].Partitions[0].ErrorCode }},
		{"fetch", nil, func() int16 { return call[*kmsg.OffsetFetchResponse](c, 5, fetch).ErrorCode }},
		{"describe", nil, func() int16 { return call[*kmsg.DescribeGroupsResponse](c, 5, describe).Groups[0].ErrorCode }},
		{"delete", kafka.ErrNonEmptyGroup, func() int16 { return call[*kmsg.DeleteGroupsResponse](c, 2, remove).Groups[0].ErrorCode }},
		{"delete offsets", nil, func() int16 { return call[*kmsg.OffsetDeleteResponse](c, 0, forget).ErrorCode }},
	} {
		store.fresh.Store(false)
		c.wantCode(tc.name, tc.got(), tc.want)
		store.fresh.Store(false)
		c.Store = alone{store}
		want := kafka.ErrNotCoordinator
		if tc.name == "commit" { // the commit's topic is unknown, too
			want = kafka.ErrCoordinatorLoadInProgress
		}
		c.wantCode(tc.name+" without a controller", tc.got(), want)
		c.Store = store
	}
}
