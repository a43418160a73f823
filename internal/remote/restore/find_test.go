package restore

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/format"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
)

// The listing leaves out the middle of a long tier, and still finds what is missing at its ends and
// what follows it.
func TestFindInLongTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const objects = 5 * listedMax
		id, b := kafka.TopicPartition{Topic: kafka.TopicID{1}}, buckettest.NewMem(clock.System{}, 1)
		tier := metadata.Tier{End: 10 * objects, Manifest: [16]byte{1}}
		img := clustertest.Image(clustertest.Created("orders", id.Topic, map[string]string{metadata.RemoteStorageKey: "true"},
			&pb.Partition{Tier: metadata.TierMessage(&tier)}))
		for i := range kafka.Offset(objects + 1) {
			if i == 3 || i == objects/2 || i == objects-1 {
				continue
			}
			if err := b.Create(t.Context(), format.NewSegmentKey("lost", id, 10*i, 10*i+10, 0), strings.NewReader("x"), 1); err != nil {
				t.Fatal(err)
			}
		}
		found, err := Find(t.Context(), b, Search{Directory: "lost", Image: img})
		if err != nil {
			t.Fatal(err)
		}
		ranges := func(all []Objects) (text string) {
			for _, o := range all {
				text += fmt.Sprintf("%d-%d ", o.From, o.To)
			}
			return text
		}
		if missing, skipped := ranges(found.Missing), ranges(found.Skipped); missing != "30-40 49990-50000 " || skipped != "50000-50010 " || len(found.Tiers) > 0 {
			t.Errorf("missing %s, skipped %s, tiers %+v", missing, skipped, found.Tiers)
		}
	})
}

// A cluster may have written records of its own where inherited packs have those that it did not
// take.
func TestLimitInherited(t *testing.T) {
	id, states := kafka.TopicPartition{Topic: kafka.TopicID{1}}, kafka.TopicPartition{Topic: kafka.TopicID{2}}
	pack := &format.Pack{Entries: []format.PackEntry{{Partition: id, End: 10}, {Partition: id, Start: 20, End: 30}, {Partition: states, End: 99}},
		Ends: []format.PackEnd{{Partition: id, End: 30}, {Partition: states, End: 99}}}
	(&inherited{Transactions: states.Topic.Hex(), Ends: []backup.Log{{Topic: id.Topic.Hex(), End: 11}}}).Limit(pack)
	if len(pack.Entries) != 2 || pack.Entries[1].Partition != states || pack.Ends[0].End != 11 || pack.Ends[1].End != 99 {
		t.Errorf("%+v", pack)
	}
}
