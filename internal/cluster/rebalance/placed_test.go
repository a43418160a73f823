package rebalance

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func withRecords(c Cluster, records ...*pb.Record) Cluster {
	c.Image, _ = c.Image.Apply(c.Image.Offset()+1, &pb.Entry{Records: records})
	return c
}

func emptied(id kafka.BrokerID) *pb.Record {
	r := cordon(id)
	r.GetConfigChanged().Set = []*pb.ConfigEntry{{Key: metadata.EmptiedKey, Value: "true"}}
	return r
}

// placed is the record of an operator's move that is complete.
func placed(topic *metadata.Topic, p *metadata.Partition, to []kafka.BrokerID) *pb.Record {
	list := func(ids []kafka.BrokerID) *pb.BrokerList { return &pb.BrokerList{Ids: metadata.BrokerNumbers(ids)} }
	return &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{TopicId: topic.ID[:], Index: p.Index,
		Replicas: list(to), Isr: list(slices.Sorted(slices.Values(to))), PlacedFrom: list(p.Replicas)}}}
}

// TestPlansKeepWhatIsPlaced moves a share of the replicas off broker 0, as an operator does who is
// emptying it. No plan moves or reorders these partitions, or fills the room, and plans end.
func TestPlansKeepWhatIsPlaced(t *testing.T) {
	others := 0
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 8))
		s := randomShape(rng)
		c, share := s.cluster(t, rng), rng.IntN(4)
		var records []*pb.Record
		for topic := range c.Image.Topics() {
			for p := range topic.Partitions.All() {
				if i := slices.Index(p.Replicas, 0); i >= 0 && rng.IntN(3) <= share {
					to := slices.Clone(p.Replicas)
					for to[i] == 0 || slices.Contains(p.Replicas, to[i]) {
						to[i] = kafka.BrokerID(rng.IntN(len(s.racks)))
					}
					records = append(records, placed(topic, p, to))
				}
			}
		}
		if share == 3 {
			records = append(records, emptied(0))
		}
		c = withRecords(c, records...)
		plan := Make(c)
		checkPlan(t, c, plan)
		for _, m := range plan.Moves {
			fills := len(records) > 0 && slices.Contains(m.To, 0) && !slices.Contains(m.From, 0)
			if others++; c.Image.Partition(m.Partition).Placed() || fills && (m.Goal != Racks || share == 3) {
				t.Errorf("%s/%d moves from %v to %v for %s", m.Topic, m.Partition.Partition, m.From, m.To, m.Goal)
			}
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
	if others == 0 {
		t.Error("the other partitions never move")
	}
}

func TestEvacuationOfPlacedReplicas(t *testing.T) {
	for _, tc := range []struct{ name, brokers, want string }{
		{"a drain", "broker 2 draining\nbroker 3", "orders/0 [2 1] -> [3 1], 0 bytes, evacuate"},
		{"a lost node", "broker 2 lost\nbroker 3", "orders/0 [2 1] -> [3 1], 0 bytes, evacuate"},
		{"a lost node without another place", "broker 2 lost", "orders/0 [2 1] -> [4 1], 0 bytes, evacuate"},
		{"a drain without another place", "broker 2 draining", "run 'chronik cluster release --node 4'"},
		{"a drain to the emptied node", "broker 2 draining to=4\nbroker 3", "orders/0 [2 1] -> [4 1], 0 bytes, evacuate"},
		{"a full disk", "broker 2 disk=100/90\nbroker 3", "an operator has placed 1 of its replicas"},
	} {
		c := parseCluster(t, "broker 1\nbroker 4\n"+tc.brokers+"\ntopic orders assignment=4,1")
		topic := c.Image.Topic("orders")
		c = withRecords(c, placed(topic, topic.Partitions.At(0), []kafka.BrokerID{2, 1}), emptied(4))
		if got, _, _ := strings.Cut(describe(Make(c)), "\n"); !strings.Contains(got, tc.want) {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestResizeOfPlacedReplicas(t *testing.T) {
	c := parseCluster(t, "broker 1\nbroker 2\nbroker 3\ntopic orders assignment=3,2\ntopic other assignment=1;1")
	topic := c.Image.Topic("orders")
	c = withRecords(c, placed(topic, topic.Partitions.At(0), []kafka.BrokerID{1, 2}), emptied(3))
	if plan, err := Resize(c, c.Image.Topic("orders"), 1); err != nil || !strings.HasPrefix(describe(plan), "orders/0 [1 2] -> [1],") {
		t.Errorf("1 replica: %s, %v", describe(plan), err)
	}
	// The emptied broker takes only the replicas that no other broker can take.
	if plan, err := Resize(c, c.Image.Topic("orders"), 3); err != nil || !strings.HasPrefix(describe(plan), "orders/0 [1 2] -> [1 2 3],") {
		t.Errorf("3 replicas: %s, %v", describe(plan), err)
	}
	if plan, err := Resize(c, c.Image.Topic("other"), 2); err != nil || strings.Count(describe(plan), "-> [1 2],") != 2 {
		t.Errorf("2 replicas: %s, %v", describe(plan), err)
	}
}

// An emptied broker that is down needs no release to take a lost replica: it only has to return.
func TestLostReplicaWaitsForEmptiedBroker(t *testing.T) {
	c := parseCluster(t, "broker 1\nbroker 2 lost\nbroker 4 fenced\ntopic orders assignment=1,2")
	if got := describe(Make(withRecords(c, emptied(4)))); !strings.Contains(got, "waits for one of the brokers [4]") {
		t.Errorf("the plan is %q", got)
	}
}
