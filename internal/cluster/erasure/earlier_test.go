package erasure

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func TestAPlaceWaitsForEarlierErasures(t *testing.T) {
	orders, other := kafka.TopicID{1}, kafka.TopicID{2}
	takes := []metadata.ErasedTopic{{ID: orders, Name: "orders", Records: 1}}
	endsTags := map[string]string{metadata.EndsTags + orders.Hex(): "orders"}
	for name, c := range map[string]struct {
		pending metadata.Erasure
		waits   bool
	}{
		"records":       {metadata.Erasure{ID: 1, Topics: takes}, true},
		"tags":          {metadata.Erasure{ID: 1, State: endsTags}, true},
		"another topic": {metadata.Erasure{ID: 1, Topics: []metadata.ErasedTopic{{ID: other, Name: "other"}}}, false},
		"no match":      {metadata.Erasure{ID: 1, Searched: []kafka.TopicID{orders}}, false},
		"itself":        {metadata.Erasure{ID: 2, Topics: takes}, false},
		"a later one":   {metadata.Erasure{ID: 3, Topics: takes}, false},
	} {
		c.pending.Places = []metadata.ErasurePlace{
			{Name: metadata.PlaceReplicas, Done: time.Unix(1, 0)},
			{Name: metadata.PlaceBucket, Waiting: "packs"},
			{Name: metadata.PlaceTables, Waiting: "files"},
		}
		change := &pb.ErasuresChanged{Copied: []*pb.Erasure{metadata.ErasureMessage(&c.pending)}}
		img, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{
			{Kind: &pb.Record_ErasuresChanged{ErasuresChanged: change}},
		}})
		got := map[string]string{metadata.PlaceBucket: "its own"}
		waitForEarlier(img, &metadata.Erasure{ID: 2, Searched: []kafka.TopicID{orders}}, got)
		waits := strings.HasPrefix(got[metadata.PlaceTables], "erasure ")
		if waits != c.waits || got[metadata.PlaceReplicas] != "" || got[metadata.PlaceBucket] != "its own" {
			t.Errorf("%s: the places wait for %q", name, got)
		}
	}
}
