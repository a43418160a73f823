package httpapi

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// TestOneVoterInMaintenanceAtATime: while one of three voters is down or shutting down, no other
// one may be stopped, because the cluster would have no controller.
func TestOneVoterInMaintenanceAtATime(t *testing.T) {
	for name, away := range map[string]*pb.BrokerFencing{"down": {Id: 2, Fenced: true}, "shutting down": {Id: 2, InControlledShutdown: true}} {
		f := newFake(0)
		f.apply("", registered(1), registered(2), registered(3), registered(4), voters(1, 2, 3))
		reasons := func(id kafka.BrokerID) string {
			return strings.Join(mayNotStop(f.Image(), []kafka.BrokerID{1, 2, 3}, id), "; ")
		}
		for id := range kafka.BrokerID(5) {
			if got := reasons(id); got != "" {
				t.Errorf("all voters are live, but node %d may not be stopped: %s", id, got)
			}
		}
		f.apply("", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: away}})
		for _, id := range []kafka.BrokerID{1, 3} {
			if got := reasons(id); !strings.Contains(got, "no majority") {
				t.Errorf("node 2 is %s, and node %d may be stopped: %q", name, id, got)
			}
		}
		if got := reasons(4); got != "" {
			t.Errorf("node 4 does not vote, but may not be stopped: %s", got)
		}
	}
}

// TestVoteOfALostDisk: a node that has returned with an empty disk does not vote at once.
func TestVoteOfALostDisk(t *testing.T) {
	f := newFake(0)
	replaced := registered(2)
	replaced.GetBrokerRegistered().Directory = append(make([]byte, 15), 1)
	f.apply("", registered(1), replaced, registered(3), voters(1, 2, 3))
	for id, may := range map[kafka.BrokerID]bool{1: false, 2: true, 3: false} {
		if got := mayNotStop(f.Image(), []kafka.BrokerID{1, 2, 3}, id); (len(got) == 0) != may {
			t.Errorf("node 2 has no vote yet, and node %d may be stopped: %v; want %v", id, got, may)
		}
	}
}

// TestNextRestartWaitsForRecovery: after a node has restarted, the next one may be stopped only
// once the replicas are in sync again. Otherwise producers would be refused.
func TestNextRestartWaitsForRecovery(t *testing.T) {
	f := newFake(0)
	behind := &metadata.Partition{Leader: 1, Replicas: []kafka.BrokerID{1, 2, 3}, ISR: []kafka.BrokerID{1, 3}}
	created := func(p *metadata.Partition) *pb.Record {
		id := kafka.TopicID{1}
		return &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{Name: "orders", Id: id[:], Partitions: []*pb.Partition{metadata.PartitionMessage(p)}}}}
	}
	f.apply("", registered(1), registered(2), registered(3), created(behind))
	reasons := func(id kafka.BrokerID) string { return strings.Join(mayNotStop(f.Image(), nil, id), "; ") }
	if got := reasons(3); !strings.Contains(got, "orders/0") {
		t.Errorf("node 2 has not recovered, and node 3 may be stopped: %q", got)
	}
	f.apply("", &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{TopicId: append([]byte{1}, make([]byte, 15)...),
		Isr: &pb.BrokerList{Ids: []int32{1, 2, 3}}}}})
	if got := reasons(3); got != "" {
		t.Errorf("node 2 has recovered, but node 3 may not be stopped: %s", got)
	}
}

// TestLastStoppedNodeRecoversFirst: the next node waits, although the replicas that are in sync
// would suffice for acks=all. A replica on a slow disk is not waited for.
func TestLastStoppedNodeRecoversFirst(t *testing.T) {
	f := newFake(0)
	f.apply("", registered(1), registered(2), registered(3), created("orders", 1))
	f.apply("", f.changed("orders", 0, 1, 1, 3), &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{ResourceType: int32(metadata.TopicResource),
		ResourceName: "orders", Set: []*pb.ConfigEntry{{Key: metadata.MinInsyncReplicasKey, Value: "1"}}}}})
	reasons := func(id kafka.BrokerID) string { return strings.Join(mayNotStop(f.Image(), nil, id), "; ") }
	if got := reasons(3); got != "node 2 has not recovered: 1 of its replicas are not in sync yet" {
		t.Errorf("node 3: %q", got)
	}
	if got := reasons(2); got != "" {
		t.Errorf("node 2, which is not in sync: %q", got)
	}
	f.apply("", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 2, Fenced: true}}})
	if got := reasons(3); !strings.Contains(got, "node 2 has not recovered") {
		t.Errorf("node 3, while node 2 replays its log: %q", got)
	}
	f.apply("", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 2, Slow: true}}})
	if got := reasons(3); got != "" {
		t.Errorf("node 3, while the disk of node 2 is slow: %q", got)
	}
}
