package restore

import (
	"fmt"
	"strings"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/clustertest"
)

// A restore cannot abort the transactions in deleted records, which an undo takes as they are.
func TestDeletionBeyondAPinIsNoted(t *testing.T) {
	for start, want := range map[kafka.Offset]string{10: "[]", 15: "offsets 10 to 14 of orders/0"} {
		id := kafka.TopicID{1}
		tier := metadata.Tier{Start: start, Restorable: start, End: 20, Manifest: [16]byte{2}, Objects: 2}
		tier.Pin = metadata.Pin{Set: true, End: 10, Manifest: [16]byte{1}, Objects: 1}
		changed := &pb.TierChanged{TopicId: id[:], Tier: metadata.TierMessage(&tier)}
		meta := clustertest.NewMetadata(metadata.Empty())
		meta.Apply(clustertest.Formed("cluster", compat.Newest),
			clustertest.Created("orders", id, nil, clustertest.InSync(1, 1)...),
			&pb.Record{Kind: &pb.Record_TierChanged{TierChanged: changed}})
		s := &source{img: meta.Image()}
		s.rewindToPins()
		if notes := fmt.Sprint(s.notes); !strings.Contains(notes, want) {
			t.Errorf("with the start %d, the notes are %s, want %s", start, notes, want)
		}
	}
}
