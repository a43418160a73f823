package decide

import (
	"slices"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// TestMoveThatWasLeftOpen: a controller of an older release did not end a move to a single replica
// when that became the leader. Its next election does.
func TestMoveThatWasLeftOpen(t *testing.T) {
	id := topicID(1)
	p := &metadata.Partition{Leader: kafka.NoLeader, Replicas: []kafka.BrokerID{1, 2}, ISR: []kafka.BrokerID{1},
		Reassignment: &metadata.Reassignment{Original: []kafka.BrokerID{1, 2}, Target: []kafka.BrokerID{1}}}
	img, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{
		{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: metadata.BrokerMessage(&metadata.Broker{ID: 1, Fenced: true})}},
		{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{Name: "orders", Id: id[:], Partitions: []*pb.Partition{metadata.PartitionMessage(p)}}}},
	}})
	d, err := State{Image: img}.Decide(BrokerState{ID: 1, Epoch: AnyEpoch, Fenced: Clear})
	if err != nil {
		t.Fatal(err)
	}
	img, _ = img.Apply(2, &pb.Entry{Records: d.Records})
	if p = img.Partition(kafka.TopicPartition{Topic: id}); p.Leader != 1 || p.Reassignment != nil || !slices.Equal(p.Replicas, []kafka.BrokerID{1}) {
		t.Errorf("leader %d, replicas %v, reassignment %+v", p.Leader, p.Replicas, p.Reassignment)
	}
}
