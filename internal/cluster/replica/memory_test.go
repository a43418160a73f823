package replica

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// When a node starts, all followers of thousands of partitions follow again, mostly with the same
// log.
func TestFollowWithoutOpeningTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newMemDisk()
		p := newPartition(testID, "orders", d, config.Default().Topic, testNode(1))
		if err := p.apply(t.Context(), leading(1, 1, 1, 2)); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			records, end kafka.Offset
			epoch        kafka.LeaderEpoch
			opens        int
		}{{0, 0, kafka.NoLeaderEpoch, 0}, {3, 3, 1, 0}, {3, 2, 1, 1}, {3, 3, 0, 2}} {
			for d.LogEnd() < c.records {
				if _, err := d.Append(batch(1), 1, record.FromClient); err != nil {
					t.Fatal(err)
				}
			}
			r := p.Follow(FollowRequest{Follower: 2, LeaderEpoch: 1, LogEnd: c.end, LastEpoch: c.epoch})
			if same := c.end == c.records && c.epoch != 0; (r.Action == FollowStream && r.From == c.end) != (same || c.end < c.records) || d.opened != c.opens {
				t.Errorf("%+v: %+v; the log was opened %d times", c, r, d.opened)
			}
		}
	})
}

// A partition in which nothing happens is not looked at again.
func TestSettled(t *testing.T) {
	c := newTestCluster(t, 2)
	c.settle()
	leader, follower := c.node(1), c.node(2)
	look := func(want bool, what string) {
		t.Helper()
		for range 12 { // until the marks of the last change are gone
			c.now = c.now.Add(testLagMax / 10)
			leader.p.checkLag(c.now)
		}
		if got := leader.p.isSettled(); got != want {
			t.Errorf("%s: settled is %v", what, got)
		}
	}
	look(true, "at first")
	leader.append()
	if leader.p.isSettled() {
		t.Error("a partition with a new record is settled")
	}
	look(false, "a record that the followers lack")
	c.settle()
	look(true, "all have it")
	follower.session.Close()
	if leader.p.isSettled() {
		t.Error("a partition that has lost a follower is settled")
	}
	if follower.p.checkLag(c.now); !follower.p.isSettled() {
		t.Error("a follower has nothing to look at")
	}
}
