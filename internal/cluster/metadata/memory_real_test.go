//go:build integration

package metadata

import (
	"fmt"
	"testing"

	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/testkit"
)

// Every node has the whole image, so that in a large cluster it takes more memory than the node's
// own partitions.
func TestImageIsSmall(t *testing.T) {
	const partitions = 5000
	grown := func() *Image {
		c := &pb.TopicCreated{Name: "many", Id: make([]byte, 16)}
		for i := range int32(partitions) {
			brokers := []int32{i%3 + 1, (i+1)%3 + 1, (i+2)%3 + 1}
			c.Partitions = append(c.Partitions, &pb.Partition{Replicas: brokers, Isr: []int32{1, 2, 3}, LeaderPlusOne: brokers[0] + 1})
		}
		img, _ := Empty().Apply(1, &pb.Entry{Records: []*pb.Record{{Reason: "created by a client", Kind: &pb.Record_TopicCreated{TopicCreated: c}}}})
		for offset := Offset(2); offset < 2+2*historyLength; offset++ { // as after restarts of brokers
			img, _ = img.Apply(offset, &pb.Entry{TimeMs: int64(offset), Records: []*pb.Record{{Reason: fmt.Sprintf("broker %d registered again", offset),
				Kind: &pb.Record_LeaderEpochsRaised{LeaderEpochsRaised: &pb.LeaderEpochsRaised{Broker: int32(offset)%3 + 1}}}}})
		}
		return img
	}
	check := func(what string, build func(int) any, limit int64) {
		t.Helper()
		if size := testkit.HeapOf(4, build) / partitions; size > limit {
			t.Errorf("%s: %d bytes for each partition, want at most %d", what, size, limit)
		} else {
			t.Logf("%s: %d bytes for each partition", what, size)
		}
	}
	check("after changes", func(int) any { return grown() }, 600)
	snapshot := grown().EncodeSnapshot()
	t.Logf("snapshot: %d bytes for each partition", len(snapshot)/partitions)
	check("from a snapshot", func(int) any {
		img, err := DecodeSnapshot(snapshot)
		if err != nil {
			t.Fatal(err)
		}
		return img
	}, 600)
}
