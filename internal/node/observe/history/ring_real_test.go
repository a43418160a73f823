//go:build integration

package history

import (
	"testing"
	"time"
)

func TestRingIsBounded(t *testing.T) {
	r, n := NewRing[int](time.Minute), 0
	add := func() {
		r.Add(minute(n), n)
		n++
	}
	for range 100 {
		add()
	}
	if allocs := testing.AllocsPerRun(100, add); allocs != 0 || cap(r.samples) != 61 {
		t.Errorf("a full ring allocates %v times, and has room for %d samples", allocs, cap(r.samples))
	}
}
