package nodes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// shortLog is a cluster with the topic "orders", whose one partition loses records.
type shortLog struct {
	*nodetest.Cluster
	t *testing.T
}

func (s shortLog) admin(do func(*kadm.Client) error) {
	s.t.Helper()
	client := s.Client()
	defer client.Close()
	if err := do(kadm.NewClient(client)); err != nil {
		s.t.Fatal(err)
	}
}

func (s shortLog) produce(from, to int) {
	client := s.Client()
	defer client.Close()
	nodetest.ProduceAll(s.t, client, "orders", from, to)
}

// commit commits without a leader epoch.
func (s shortLog) commit(group string, at int64) {
	s.t.Helper()
	s.admin(func(adm *kadm.Client) error {
		offsets := kadm.Offsets{"orders": {0: {Topic: "orders", At: at, LeaderEpoch: -1}}}
		return adm.CommitAllOffsets(s.t.Context(), group, offsets)
	})
}

// want compares the groups' offsets after the coordinators have had time to check them.
func (s shortLog) want(when string, want map[string]int64) {
	s.t.Helper()
	time.Sleep(10 * time.Second)
	for group, offset := range want {
		s.admin(func(adm *kadm.Client) error {
			fetched, err := adm.FetchOffsets(s.t.Context(), group)
			if got, _ := fetched.Lookup("orders", 0); err == nil && got.At != offset {
				s.t.Errorf("%s: group %s is at %d, want %d", when, group, got.At, offset)
			}
			return err
		})
	}
}

func (s shortLog) electUncleanly() {
	s.t.Helper()
	time.Sleep(20 * time.Second)
	s.admin(func(adm *kadm.Client) error {
		elected, err := adm.ElectLeaders(s.t.Context(), kadm.ElectLiveReplica, kadm.TopicsSet{"orders": {0: {}}})
		return cmp.Or(err, elected["orders"][0].Err)
	})
}

// cutPower restarts all nodes with the disks that a power loss leaves.
func (s shortLog) cutPower() {
	disks := slices.Clone(s.Disks)
	for i := range disks {
		disks[i] = disks[i].Clone().PowerLoss(nil)
	}
	for i, n := range s.Nodes {
		if n != nil {
			s.Stop(i)
		}
	}
	s.Disks = disks
	s.StartAll()
}

// create creates "orders" with one setting.
func (s shortLog) create(key, value string, replicas ...int32) {
	req := nodetest.CreateRequest("orders", -1)
	req.Topics[0].ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}}
	req.Topics[0].Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: key, Value: &value}}
	client := s.Client()
	defer client.Close()
	if resp := nodetest.Ask[*kmsg.CreateTopicsResponse](s.t, client, 1, req); resp.Topics[0].ErrorCode != 0 {
		s.t.Fatal(resp)
	}
}

// newShortLog returns three nodes, of which these have the replicas of "orders".
func newShortLog(t *testing.T, replicas ...int32) shortLog {
	s := shortLog{nodetest.NewCluster(t, 3), t}
	s.create("min.insync.replicas", "1", replicas...)
	return s
}

// Groups with coordinators on all nodes are lowered, whenever the power fails after the loss.
func TestOffsetsAreLoweredThroughCrashes(t *testing.T) {
	for _, after := range []time.Duration{0, time.Millisecond, 5 * time.Second} {
		nodetest.Sub(t, fmt.Sprint("power loss after ", after), func(t *testing.T) {
			s := newShortLog(t, 3, 2)
			s.produce(0, 30)
			want := map[string]int64{"slow": 20}
			s.commit("slow", 20)
			s.Stop(1)
			time.Sleep(5 * time.Second)
			s.produce(30, 50)
			for i := range 8 {
				s.commit(fmt.Sprint("group-", i), 50)
				want[fmt.Sprint("group-", i)] = 30
			}
			s.Stop(2)
			s.Disks[2] = vfstest.NewMem(0)
			s.Start(1)
			s.electUncleanly()
			time.Sleep(after)
			s.cutPower()
			s.produce(100, 180)
			s.commit("new", 45)
			want["new"] = 45
			s.want("after the loss", want)
			s.cutPower()
			s.want("after another crash", want)
		})
	}
}

// The only replica loses the records that it has not fsynced, and no election is marked. The offset
// is stored on another node, because its fsync would include the records.
func TestOffsetsAreLoweredAfterBackgroundSync(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := shortLog{nodetest.NewCluster(t, 3, "offsets.topic.num.partitions=1", "offsets.topic.replication.factor=1"), t}
		client := s.Client()
		find := &kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"billing"}}
		coordinator := nodetest.Ask[*kmsg.FindCoordinatorResponse](t, client, 1, find).Coordinators[0].NodeID
		client.Close()
		leader := coordinator%3 + 1
		s.create("sync", "background", leader)
		s.produce(0, 50)
		s.commit("billing", 50)
		s.cutPower()
		end := int64(s.Nodes[leader-1].Partition(t, "orders").LogEnd())
		if end >= 50 {
			t.Fatal("no record was lost")
		}
		s.produce(100, 180)
		s.want("after the loss", map[string]int64{"billing": end})
	})
}

// Offsets stay through crashes that lose nothing, even one that is beyond the log.
func TestOffsetsStayWithoutALoss(t *testing.T) {
	for _, replicas := range [][]int32{{1}, {1, 2, 3}} {
		nodetest.Sub(t, fmt.Sprint(len(replicas), " nodes"), func(t *testing.T) {
			s := shortLog{nodetest.NewCluster(t, len(replicas)), t}
			s.create("sync", "commit", replicas...)
			s.produce(0, 50)
			s.commit("billing", 50)
			s.commit("ahead", 1000)
			s.cutPower()
			s.produce(50, 60)
			s.want("after the crash", map[string]int64{"billing": 50, "ahead": 1000})
		})
	}
}

// A coordinator without a replica cannot see that an offset is beyond the log. Restarts of the only
// replica must not make it look like one whose records are lost.
func TestOffsetsStayThroughRestartsOfTheOnlyReplica(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newShortLog(t, 3)
		s.produce(0, 50)
		want := map[string]int64{}
		for i := range 8 {
			s.commit(fmt.Sprint("group-", i), 1000)
			want[fmt.Sprint("group-", i)] = 1000
		}
		s.Stop(2)
		s.Start(2)
		s.produce(50, 60)
		s.want("after a restart", want)
		s.cutPower()
		s.produce(60, 70)
		s.want("after a crash", want)
	})
}

// A member that knows no leader epochs has its old position until it hands the partition back.
func TestMemberHandsBackALoweredPartition(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newShortLog(t, 3)
		s.produce(0, 50)
		s.commit("billing", 50)
		taken := make(chan struct{}, 16)
		member := s.Client(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(),
			kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, got map[string][]int32) {
				if len(got) > 0 {
					taken <- struct{}{}
				}
			}))
		<-taken
		time.Sleep(time.Second)
		member.PauseFetchTopics("orders")
		s.Stop(2)
		s.Disks[2] = vfstest.NewMem(0)
		s.Start(2)
		s.electUncleanly()
		s.produce(100, 180)
		time.Sleep(20 * time.Second)
		member.ResumeFetchTopics("orders")
		nodetest.ConsumeSet(t, member, 80)
		if _, body := s.Nodes[0].Get(t, "/v1/timeline"); !strings.Contains(body, "orders/0 from offset 50 to 0") {
			t.Errorf("the timeline lacks the lowering: %s", body)
		}
	})
}
