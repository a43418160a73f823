package recall

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

func TestReadReportsEmptyBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, orders, nil)
		h.add(3, 10, 1, nil)
		h.upload()
		second := h.log.LogEnd()
		b := record.NewBuilder()
		b.BaseOffset, b.LeaderEpoch = second, 1
		b.Add(0, nil, nil)
		_, err := h.log.AppendCompacted(&log.CompactedRange{From: second, Next: second + 1, Batches: record.AppendEmpty(nil, b.Build())})
		must(t, err)
		h.upload()
		for from, want := range map[kafka.Offset]bool{0: false, second: true} {
			if _, res, err := h.read(h.query(from, 1<<20)); err != nil || res.MayHaveEmpty != want {
				t.Errorf("from offset %d: %t, %v", from, res.MayHaveEmpty, err)
			}
		}
	})
}
