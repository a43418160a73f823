package recall

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/erased"
	"chronik/internal/cluster/metadata"
)

func TestCacheDropsErasedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, orders, nil)
		h.add(3, 10, 1, nil)
		h.upload()
		second := h.log.LogEnd()
		h.add(3, 10, 1, nil)
		h.upload()
		h.readAll(0, func() int { return 1 << 20 })
		offsets := erased.ListOf(erased.Range{From: second, End: second + 1, Epoch: 1}).Pack()
		h.reader.DropErased(metadata.Empty(), &metadata.Erasure{
			Partitions: []metadata.ErasedPartition{{Partition: orders, Offsets: offsets}},
		})
		if left := h.reader.cache.parts.values(); len(left) != 1 || left[0].end != second {
			t.Errorf("%d parts are left", len(left))
		}
	})
}
