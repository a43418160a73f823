package decide_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/clustertest"
)

// A record with the whole entry for each partition would be quadratic. Older nodes know no other.
func TestCutOffsAreAddedOneByOne(t *testing.T) {
	const partitions = 100
	entry := kafka.TopicID{2}
	for level, small := range map[compat.Level]bool{compat.CutOffs.Level: false, compat.EndedBackups.Level: true} {
		meta := clustertest.NewMetadata(metadata.Empty())
		meta.Apply(clustertest.Formed("cluster", level),
			clustertest.Created("orders", kafka.TopicID{1}, nil, clustertest.InSync(partitions, 1)...))
		size := 0
		for index := range int32(partitions) {
			img := meta.Image()
			id := img.Topic("orders").TopicPartition(index)
			c := metadata.CutOff{Partition: id, LeaderEpoch: img.Partition(id).LeaderEpoch, SharedEnd: 3}
			c.Tier = &metadata.Tier{End: 5, Manifest: [16]byte{1}, Objects: 1, Bytes: 1, LeaderEpoch: 1}
			want := metadata.DroppedMessage(img.WithCutOff(entry, c))
			d, err := meta.Decide(metadata.KeepTopic{ID: entry, CutOff: &c})
			if err != nil {
				t.Fatal(err)
			}
			meta.Apply(d.Records...)
			got := metadata.DroppedMessage(meta.Image().Dropped(entry))
			if want.SinceMs = got.SinceMs; !proto.Equal(got, want) {
				t.Fatalf("level %d, partition %d: the entry is %v, want %v", level, index, got, want)
			}
			size = proto.Size(d.Records[0])
		}
		if (size < 200) != small {
			t.Errorf("at level %d, the last record has %d bytes", level, size)
		}
	}
}
