package group

import (
	"fmt"
	"testing"

	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// The racks of a partition, on which the epochs of groups depend, change only at the end of a move.
func TestRacksDuringMove(t *testing.T) {
	id := func(n byte) []byte { return append(make([]byte, 15), n) }
	var records []*pb.Record
	for n, rack := range []string{"a", "b"} {
		records = append(records, &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: &pb.BrokerRegistered{
			Id: int32(n), Rack: rack, Incarnation: id(1), Directory: id(1)}}})
	}
	records = append(records, &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{Name: "t", Id: id(9), Partitions: []*pb.Partition{
		{Replicas: []int32{1, 0}, Isr: []int32{0}, LeaderPlusOne: 1, Reassignment: &pb.Reassignment{Original: []int32{0}, Target: []int32{1}}},
		{Replicas: []int32{1, 0}, Isr: []int32{0}, LeaderPlusOne: 1},
	}}}})
	img, _ := metadata.Empty().Apply(1, &pb.Entry{Records: records})
	if _, _, racks, _ := (imageTopics{img}).Topic("t"); fmt.Sprint(racks) != "[[a] [a b]]" {
		t.Errorf("racks %v", racks)
	}
	if topics := (imageTopics{img}); !topics.Moving("t") || topics.Moving("unknown") {
		t.Errorf("t moves: %t, an unknown topic: %t", topics.Moving("t"), topics.Moving("unknown"))
	}
}
