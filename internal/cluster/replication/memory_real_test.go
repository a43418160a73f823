//go:build integration

package replication

import (
	"testing"
)

func TestWindowAllocatesNothing(t *testing.T) {
	var w window
	w.sent(1001, 1)
	if allocs := testing.AllocsPerRun(100, func() { w.acked(1001); w.sent(1001, 1) }); allocs > 0 {
		t.Errorf("a frame and its ack allocate %v times", allocs)
	}
}
