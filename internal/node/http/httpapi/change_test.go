package httpapi

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// Each partition changes for itself: an error says how many others were changed.
func TestResultOfMoves(t *testing.T) {
	img := three().Image()
	topic := img.Topic("orders")
	cancel := func(index int32) metadata.Reassign { return metadata.Reassign{Partition: topic.TopicPartition(index)} }
	moves := []metadata.Reassign{cancel(0), cancel(1), cancel(2)}
	ended, stuck := kafka.ErrNoReassignmentInProgress, kafka.ErrInvalidReplicaAssignment.With("none of the replicas is in sync")
	if cancelled, err := resultOf(img, moves, []error{nil, ended, nil}); err != nil || strings.Join(cancelled, " ") != "orders/0 orders/2" {
		t.Errorf("a move that ended meanwhile: %v, %v", cancelled, err)
	}
	_, err := resultOf(img, moves, []error{nil, stuck, nil})
	if r := refusalOf(err); err == nil || r.problem.Error != "orders/1: none of the replicas is in sync; 2 other partitions were changed" || r.problem.Code != stuck.Name || r.status != 400 {
		t.Errorf("a move that cannot be cancelled: %+v", r)
	}
	if _, err := resultOf(img, moves[:1], []error{ended}); err == nil || refusalOf(err).status != 409 {
		t.Errorf("the only move has ended: %v", err)
	}
}

// A removal must not lose the last complete replica, also if it is only an eligible leader because
// the disk of the last one in sync was replaced.
func TestOnlyCopyStays(t *testing.T) {
	p := &pb.PartitionChanged{Index: 0, Isr: &pb.BrokerList{}, Elr: &pb.BrokerList{Ids: []int32{2}}}
	f := three()
	id := f.Image().Topic("orders").ID
	p.TopicId = id[:]
	if err := checkRemoval(f.Image(), 2, true); err != nil {
		t.Errorf("with other replicas: %v", err)
	}
	f.apply("", &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: p}})
	if err := checkRemoval(f.Image(), 2, true); err == nil || !strings.Contains(err.Error(), "the only copy of orders/0") {
		t.Errorf("the only copy was given up: %v", err)
	}
	if _, counts := survey(f.Image()); counts[2].alone != 1 || counts[3].alone != 0 {
		t.Errorf("only copies: %+v", counts)
	}
}
