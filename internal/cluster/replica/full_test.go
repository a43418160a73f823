package replica

import "testing"

// TestFullFollowerDeletesRecords: it learns the leader's log start only with records, for which it
// has no space until it has deleted others.
func TestFullFollowerDeletesRecords(t *testing.T) {
	c := newTestCluster(t, 2)
	c.settle()
	for range 10 {
		c.node(1).append()
	}
	c.settle()
	leader, r := c.node(1), c.node(2)
	r.disk.full = true
	leader.append()
	if err := leader.disk.SetLogStart(t.Context(), 6); err != nil {
		t.Fatal(err)
	}
	r.stream(1 << 20)
	if r.jobs(); r.disk.LogStart() != 6 || r.disk.LogEnd() != 10 {
		t.Errorf("the follower has offsets %d to %d, want 6 to 10", r.disk.LogStart(), r.disk.LogEnd())
	}
}
