package rebalance

import (
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// randomCluster returns a cluster of seven brokers in three racks, two of which are lost, with
// uneven replicas and disks.
func randomCluster(rng *rand.Rand) Cluster {
	c := Cluster{Sizes: map[kafka.TopicPartition]int64{}, Disks: map[kafka.BrokerID]Disk{}, Lost: map[kafka.BrokerID]bool{}}
	var records []*pb.Record
	for id := range kafka.BrokerID(7) {
		b := &metadata.Broker{ID: id, Rack: string(rune('a' + rng.IntN(3))), Fenced: id >= 5}
		c.Lost[id] = b.Fenced
		c.Disks[id] = Disk{Capacity: 100_000, Used: int64(rng.IntN(90_000))}
		records = append(records, &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: metadata.BrokerMessage(b)}})
	}
	for n := range 10 {
		id := kafka.TopicID{15: byte(n + 1)}
		created := &pb.TopicCreated{Name: string(rune('a' + n)), Id: id[:]}
		for p := range 1 + rng.IntN(6) {
			var replicas []kafka.BrokerID
			for _, b := range rng.Perm(7)[:1+rng.IntN(3)] {
				replicas = append(replicas, kafka.BrokerID(b))
			}
			created.Partitions = append(created.Partitions, metadata.PartitionMessage(&metadata.Partition{Replicas: replicas, ISR: replicas}))
			c.Sizes[kafka.TopicPartition{Topic: id, Partition: int32(p)}] = int64(rng.IntN(1000))
		}
		records = append(records, &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: created}})
	}
	c.Image, _ = metadata.Empty().Apply(1, &pb.Entry{Records: records})
	return c
}

// TestLostBrokersAreEmptiedFirst: replicas leave lost brokers before anything is balanced, however
// uneven the cluster is, and only lost brokers are emptied.
func TestLostBrokersAreEmptiedFirst(t *testing.T) {
	for seed := range uint64(200) {
		c := randomCluster(rand.New(rand.NewPCG(seed, 1)))
		plan := Make(c)
		balancing := false
		for _, m := range plan.Moves {
			leaves := false
			for _, id := range m.From {
				leaves = leaves || c.Lost[id]
			}
			if leaves != (m.Goal == Evacuate) || leaves && balancing {
				t.Fatalf("seed %d: %s/%d moves from %v to %v to serve %s", seed, m.Topic, m.Partition.Partition, m.From, m.To, m.Goal)
			}
			balancing = balancing || !leaves
			for _, id := range m.From {
				if leaves && !c.Lost[id] && !slices.Contains(m.To, id) {
					t.Fatalf("seed %d: the repair of %s/%d from %v to %v also moves a healthy replica", seed, m.Topic, m.Partition.Partition, m.From, m.To)
				}
			}
		}
		for _, b := range plan.Brokers {
			if c.Lost[b.ID] && b.Replicas > 0 || !c.Lost[b.ID] && b.Leaves {
				t.Fatalf("seed %d: broker %d, lost %v: %d replicas become %d", seed, b.ID, c.Lost[b.ID], b.ReplicasBefore, b.Replicas)
			}
		}
	}
}
