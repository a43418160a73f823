//go:build integration

package metadata

import (
	"runtime"
	"testing"
)

// TestChangeCopiesAPath: the change of one partition copies only a path, however large the cluster
// is.
func TestChangeCopiesAPath(t *testing.T) {
	for _, shape := range [][2]int{{1, 10_000}, {10_000, 1}, {100, 100}} {
		img := bigImage(shape[0], shape[1])
		topic := img.Topic("topic-0")
		e := nextEpoch(topic.ID, int32(topic.Partitions.Len()/2))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		const changes = 100
		for i := range changes {
			img, _ = img.Apply(img.Offset()+Offset(i)+1, e)
		}
		runtime.ReadMemStats(&after)
		if each := (after.TotalAlloc - before.TotalAlloc) / changes; each > 8<<10 {
			t.Errorf("%d topics of %d partitions: a change allocates %d bytes", shape[0], shape[1], each)
		}
	}
}

// Each request looks up topics and brokers.
func TestLookUpsDoNotAllocate(t *testing.T) {
	img := bigImage(100, 3)
	found := 0
	allocations := testing.AllocsPerRun(10, func() {
		topic := img.Topic("topic-7")
		if img.TopicByID(topic.ID) == topic && img.Partition(topic.TopicPartition(2)) != nil {
			found++
		}
		img.Broker(1)
		img.Config(Resource{Name: "1"})
		img.LinkedTopic(topic.ID)
		for range img.Brokers() {
		}
	})
	if allocations > 0 || found == 0 {
		t.Errorf("%v allocations, %d look-ups succeeded", allocations, found)
	}
}
