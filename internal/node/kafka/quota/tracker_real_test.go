//go:build integration

package quota

import (
	"testing"

	"chronik/internal/cluster/metadata"
)

func TestUnchangedClientIsKept(t *testing.T) {
	tracker := New()
	q := image(t, metadata.ProducerByteRateQuota, map[metadata.QuotaEntity]float64{{User: alice}: 1})
	c := tracker.Client(nil, q, "alice", "a")
	if n := testing.AllocsPerRun(100, func() {
		if tracker.Client(c, q, "alice", "a") != c {
			t.Error("renewed")
		}
		tracker.Use(c, Produce, 1, start)
		tracker.Client(nil, metadata.Empty().Quotas(), "alice", "a")
	}); n > 5 { // metadata.Empty allocates
		t.Errorf("%v allocations", n)
	}
	if tracker.Client(c, q, "alice", "b") == c || tracker.Client(c, metadata.Empty().Quotas(), "alice", "a") != nil {
		t.Error("kept after a change")
	}
}
