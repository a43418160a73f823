//go:build integration

package record_test

import (
	"math/rand/v2"
	"testing"

	"chronik/internal/base/record"
)

func TestScanAllocatesNothing(t *testing.T) {
	h := newHistory(rand.New(rand.NewPCG(1, 0)))
	var buf []byte
	for _, w := range h.batches {
		buf = append(buf, w.Batch...)
	}
	var filter record.AbortFilter[record.Aborted]
	aborted := 0
	allocations := testing.AllocsPerRun(10, func() {
		filter.Reset(h.aborted)
		for b, err := range record.Batches(buf) {
			if err == nil && filter.Aborts(b) {
				aborted++
			}
		}
	})
	if allocations > 0 || aborted == 0 {
		t.Errorf("%v allocations, %d aborted batches", allocations, aborted)
	}
}
