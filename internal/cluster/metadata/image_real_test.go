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
