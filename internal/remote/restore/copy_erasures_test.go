package restore

import (
	"maps"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/erasure"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// A standby may still have the values that the primary had compacted away before its search.
func TestCopiedReceiptKeepsWhatTheSearchHasFound(t *testing.T) {
	want := map[string]string{metadata.EndsTags + "01": "orders"}
	erasure.Compacted{Below: 20}.AddTo(want)
	erasure.AwaitEarlier(want, kafka.TopicID{1})
	e := &metadata.Erasure{ID: 1, State: maps.Clone(want)}
	e.State["table.01"] = "done"
	change := &pb.ErasuresChanged{Copied: []*pb.Erasure{metadata.ErasureMessage(e)}}
	from, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{
		{Kind: &pb.Record_ErasuresChanged{ErasuresChanged: change}},
	}})
	want[metadata.CopiedErasure] = "true"
	if got := missingReceipts(metadata.Empty(), from); len(got) != 1 || !maps.Equal(got[0].State, want) {
		t.Errorf("the copies are %+v", got)
	}
}
