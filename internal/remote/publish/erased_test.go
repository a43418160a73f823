package publish

import (
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// The log keeps the record, as on a disk that has just come back.
func TestPacksLeaveOutErasedRecords(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.meta.Apply(&pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(compat.Newest)}}})
		offsets := erased.ListOf(erased.Range{From: 1, End: 2, Epoch: erased.AnyEpoch}).Pack()
		cmd := &metadata.Erase{Request: [16]byte{1},
			Partitions: []metadata.ErasedPartition{{Partition: kafka.TopicPartition{Topic: topicID}, Offsets: offsets}}}
		if err := w.meta.Execute(metadata.ChangeErasures{Erase: cmd}); err != nil {
			t.Fatal(err)
		}
		w.refresh()
		w.produce(0, 3, 0)
		time.Sleep(time.Minute)
		for offset, value := range w.logs[0].Committed {
			if keys := w.bucket.Holding(value); (keys == nil) != (offset == 1) {
				t.Errorf("offset %d is in %v", offset, keys)
			}
		}
	})
}
