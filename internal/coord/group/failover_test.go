package group

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/testing/testkit"
)

// twoNodes returns the group services of two nodes with one controller and the same logs.
func twoNodes(t *testing.T) (one *serviceRig, two *Service) {
	one = newServiceRig(t)
	epoch, err := one.store.RegisterBroker(t.Context(), metadata.RegisterBroker{ID: 2, Incarnation: [16]byte{2}, Directory: [16]byte{2}})
	if err != nil {
		t.Fatal(err)
	}
	ready := metadata.Heartbeat{Broker: 2, Epoch: epoch, Incarnation: [16]byte{2}, Applied: metadata.Offset(epoch), Ready: true}
	if _, err := one.store.Heartbeat(t.Context(), ready); err != nil {
		t.Fatal(err)
	}
	result := one.store.CreateTopics(t.Context(), []metadata.CreateTopic{{Name: kafka.OffsetsTopic, ID: kafka.NewTopicID(), Internal: true,
		Partitions: -1, ReplicationFactor: -1, Assignment: [][]kafka.BrokerID{{1, 2}}}}, false)
	if result[0].Err != nil {
		t.Fatal(result[0].Err)
	}
	two, _ = one.startNode(2)
	return one, two
}

func (r *serviceRig) moveTo(id kafka.BrokerID) {
	r.t.Helper()
	topic := r.store.Image().Topic(kafka.OffsetsTopic)
	err := r.store.SetPartitionLeader(r.t.Context(), metadata.SetPartitionLeader{Partition: topic.TopicPartition(0), Leader: id,
		Base: topic.Partitions.At(0).PartitionEpoch})
	if err != nil {
		r.t.Fatal(err)
	}
}

func commitOf(member string, generation int32, offset int64) *Commit {
	return &Commit{Group: "g", Version: 9, Generation: generation, MemberID: member, RetentionMillis: -1,
		Topics: []CommitTopic{{Name: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 3, Offset: offset}}}}}
}

// loaded repeats an operation until the coordinator has loaded.
func loaded[R any](t *testing.T, do func() *coordinator.Promise[R]) (R, error) {
	t.Helper()
	ctx := testkit.Context(t, time.Minute)
	for {
		v, err := do().Wait(ctx)
		if !errors.Is(err, kafka.ErrCoordinatorLoadInProgress) {
			return v, err
		}
		time.Sleep(time.Millisecond)
	}
}

// Members, generation and offsets of a group are available at the new coordinator. The old one
// refuses requests as soon as its metadata image has the new leader, even before it has processed
// the event.
func TestGroupsMoveWithTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := twoNodes(t)
		first, err := loaded(t, func() *JoinPromise { return one.join("g", "", 9) })
		if err != nil {
			t.Fatal(err)
		}
		joined := await(t, one.join("g", first.MemberID, 9))
		if joined.ErrorCode != 0 {
			t.Fatalf("join: %+v", joined)
		}
		sync := kmsg.NewPtrSyncGroupRequest()
		sync.Version, sync.Group, sync.MemberID, sync.Generation = 4, "g", joined.MemberID, joined.Generation
		await(t, one.Sync(&SyncRequest{SyncGroupRequest: sync}))
		if codes := await(t, one.Commit(commitOf(joined.MemberID, joined.Generation, 42))); codes[0][0] != 0 {
			t.Fatalf("commit: %v", codes)
		}
		if _, err := two.Fetch("g", nil, -1, nil).Wait(t.Context()); !coordinator.NeverBegun(err) || !errors.Is(err, kafka.ErrNotCoordinator) {
			t.Errorf("OffsetFetch at the other node: %v, want NOT_COORDINATOR", err)
		}
		if id, err := two.Coordinator(t.Context(), "g"); id != 1 || err != nil {
			t.Errorf("coordinator according to the other node: %d, %v; want 1", id, err)
		}

		one.moveTo(2)
		hb := kmsg.NewPtrHeartbeatRequest()
		hb.Group, hb.MemberID, hb.Generation = "g", joined.MemberID, joined.Generation
		if _, err := one.Heartbeat(hb).Wait(t.Context()); !errors.Is(err, kafka.ErrNotCoordinator) {
			t.Errorf("heartbeat at the old coordinator: %v", err)
		}
		if _, err := one.Commit(commitOf(joined.MemberID, joined.Generation, 43)).Wait(t.Context()); !errors.Is(err, kafka.ErrNotCoordinator) {
			t.Errorf("commit at the old coordinator: %v", err)
		}
		if _, err := two.Heartbeat(hb).Wait(t.Context()); err != nil && !errors.Is(err, kafka.ErrCoordinatorLoadInProgress) {
			t.Errorf("heartbeat at the new coordinator during the load: %v", err)
		}
		if id, err := one.Coordinator(t.Context(), "g"); id != 2 || err != nil {
			t.Errorf("coordinator according to the old one: %d, %v; want 2", id, err)
		}
		if _, err := loaded(t, func() *coordinator.Promise[struct{}] { return two.Heartbeat(hb) }); err != nil {
			t.Fatalf("heartbeat at the new coordinator: %v", err)
		}
		got := await(t, two.Fetch("g", nil, -1, nil))
		if len(got) != 1 || got[0].Partitions[0].Offset != 42 {
			t.Fatalf("offsets at the new coordinator: %+v", got)
		}
		if codes := await(t, two.Commit(commitOf(joined.MemberID, joined.Generation, 44))); codes[0][0] != 0 {
			t.Fatalf("commit at the new coordinator: %v", codes)
		}

		one.moveTo(1)
		if _, err := loaded(t, func() *coordinator.Promise[struct{}] { return one.Heartbeat(hb) }); err != nil {
			t.Fatalf("heartbeat after the return to the first coordinator: %v", err)
		}
		if got := await(t, one.Fetch("g", nil, -1, nil)); got[0].Partitions[0].Offset != 44 {
			t.Fatalf("offsets after the return to the first coordinator: %+v", got)
		}
	})
}

func (s *Service) beat(member string, epoch int32, change func(*kmsg.ConsumerGroupHeartbeatRequest)) *coordinator.Promise[*kmsg.ConsumerGroupHeartbeatResponse] {
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Version, r.Group, r.MemberID, r.MemberEpoch = 1, "g", member, epoch
	if epoch == 0 {
		r.RebalanceTimeoutMillis, r.SubscribedTopicNames, r.Topics = 60_000, []string{"t"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	if change != nil {
		change(r)
	}
	return s.ConsumerHeartbeat(&ConsumerHeartbeatRequest{ConsumerGroupHeartbeatRequest: r, ClientID: "c", ClientHost: "/h"})
}

// A consumer group continues its rebalance at the new coordinator, which also notices new
// partitions.
func TestConsumerGroupsMoveWithTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := twoNodes(t)
		id := kafka.NewTopicID()
		if r := one.store.CreateTopics(t.Context(), []metadata.CreateTopic{{Name: "t", ID: id, Partitions: 2, ReplicationFactor: 1}}, false); r[0].Err != nil {
			t.Fatal(r[0].Err)
		}
		owns := func(partitions ...int32) func(*kmsg.ConsumerGroupHeartbeatRequest) {
			return func(r *kmsg.ConsumerGroupHeartbeatRequest) {
				row := kmsg.NewConsumerGroupHeartbeatRequestTopic()
				row.TopicID, row.Partitions = id, partitions
				r.Topics = append(r.Topics, row)
			}
		}
		want := func(what string, resp *kmsg.ConsumerGroupHeartbeatResponse, epoch int32, partitions int) {
			t.Helper()
			n := 0
			if resp.Assignment == nil {
				n = -1
			} else {
				for _, row := range resp.Assignment.Topics {
					n += len(row.Partitions)
				}
			}
			if resp.MemberEpoch != epoch || n != partitions {
				t.Fatalf("%s: epoch %d with %d partitions, want %d with %d", what, resp.MemberEpoch, n, epoch, partitions)
			}
		}
		type answer = coordinator.Promise[*kmsg.ConsumerGroupHeartbeatResponse]
		a, err := loaded(t, func() *answer { return one.beat("a", 0, nil) })
		if err != nil {
			t.Fatal(err)
		}
		want("a joins", a, 1, 2)
		want("b joins", await(t, one.beat("b", 0, nil)), 2, 0)
		want("a has to revoke one", await(t, one.beat("a", 1, owns(0, 1))), 1, 1)

		one.moveTo(2)
		a, err = loaded(t, func() *answer { return two.beat("a", 1, owns(0, 1)) })
		if err != nil {
			t.Fatal(err)
		}
		want("a has not revoked it at the new coordinator", a, 1, -1)
		want("b waits", await(t, two.beat("b", 2, nil)), 2, -1)
		want("a has revoked it", await(t, two.beat("a", 1, owns(0))), 2, -1)
		want("b receives it", await(t, two.beat("b", 2, nil)), 2, 1)
		if codes := await(t, two.Commit(commitOf("b", 2, 7))); codes[0][0] != 0 {
			t.Errorf("commit: %v", codes)
		}
		if _, err := two.Commit(commitOf("b", 1, 8)).Wait(t.Context()); kafka.CodeOf(err) != kafka.ErrStaleMemberEpoch.Code {
			t.Errorf("commit in an earlier epoch: %v", err)
		}
		member := "b"
		if rows := await(t, two.Fetch("g", &member, 2, nil)); rows[0].Partitions[0].Offset != 7 {
			t.Errorf("offsets: %+v", rows)
		}
		if _, err := two.Fetch("g", &member, 1, nil).Wait(t.Context()); kafka.CodeOf(err) != kafka.ErrStaleMemberEpoch.Code {
			t.Errorf("fetch in an earlier epoch: %v", err)
		}

		if err := one.store.CreatePartitions(t.Context(), metadata.CreatePartitions{Topic: "t", Count: 3}, false); err != nil {
			t.Fatal(err)
		}
		for epoch := int32(2); epoch == 2; time.Sleep(time.Millisecond) { // until the event is processed
			epoch = await(t, two.beat("b", 2, nil)).MemberEpoch
		}
		if d := await(t, two.ConsumerDescribe("g")); d.Epoch != 3 || d.AssignmentEpoch != 3 || len(d.Members) != 2 {
			t.Errorf("ConsumerGroupDescribe: %+v", d)
		}
		if got := await(t, two.Describe("g", 6)); len(got.Members) != 2 || got.ProtocolType != "consumer" {
			t.Errorf("DescribeGroups: %+v", got)
		}
	})
}
