package broker

import (
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/clustertest"
)

// Replicas that cannot catch up, or that a move adds, do not keep a node from being ready.
func TestRecovery(t *testing.T) {
	const self = 3
	var r recovery
	check := func(what string, ready bool, partitions ...*pb.Partition) {
		t.Helper()
		img := clustertest.Image(clustertest.Formed("c", compat.Newest), clustertest.Created("t", kafka.TopicID{1}, nil, partitions...))
		if err := r.check(img, self, nil); (err == nil) != ready {
			t.Errorf("%s: %v", what, err)
		}
	}
	all := []int32{1, 2, self}
	inSync := &pb.Partition{Replicas: all, Isr: all, LeaderPlusOne: 2}
	behind := &pb.Partition{Replicas: all, Isr: all[:2], LeaderPlusOne: 2}
	leaderless := &pb.Partition{Replicas: all, Isr: all[:1]}
	added := &pb.Partition{Replicas: all, Isr: all[:2], LeaderPlusOne: 2, Reassignment: &pb.Reassignment{Original: all[:2], Target: all}}
	foreign := &pb.Partition{Replicas: all[:2], Isr: all[:1], LeaderPlusOne: 2}
	check("after the start", false, behind, leaderless, added, foreign)
	check("caught up", true, inSync, leaderless, added, foreign)
	check("behind again", true, behind, leaderless, added, foreign)
	check("a leader has returned", false, inSync, behind, added, foreign)
	check("the partition is gone", true)

	voters := metadata.VoterMessages([]metadata.Voter{{ID: self, Directory: [16]byte{1}}})
	formed := &pb.Record{Kind: &pb.Record_ClusterFormed{ClusterFormed: &pb.ClusterFormed{ClusterId: "c", Voters: voters}}}
	if r.check(clustertest.Image(formed, clustertest.Registered(metadata.Broker{ID: self, Directory: [16]byte{2}})), self, nil) == nil {
		t.Error("a voter is ready before its new disk votes")
	}
}
