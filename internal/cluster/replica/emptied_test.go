package replica

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
)

// The leader has the offsets 0 to 9, and broker 3 follows with an empty log.
func TestEmptyFollowerAboveItsLeader(t *testing.T) {
	tiered := func(end kafka.Offset) func(*deleting) {
		return func(c *deleting) { c.node(1).p.tier.Store(&metadata.Tier{End: end}) }
	}
	changed := func(reason string, change func(*metadata.Partition)) func(*deleting) {
		return func(c *deleting) {
			c.change(reason, change)
			c.node(1).deliver()
		}
	}
	lossy := changed("elected ("+metadata.LossNote, func(p *metadata.Partition) { p.LeaderEpoch++ })
	eligible := changed("shrunk", func(p *metadata.Partition) { p.ELR = []kafka.BrokerID{3} })
	inSync := changed("grown", func(p *metadata.Partition) { p.ISR = p.Replicas })
	damaged := func(c *deleting) { c.node(1).disk.damage = []log.Damage{{First: 2, End: 4}} }
	for name, test := range map[string]struct {
		steps []func(*deleting)
		start kafka.Offset
		want  FollowAction
	}{
		"outside the ISR":                   {nil, 6, FollowReset},
		"at the leader's end":               {nil, 10, FollowReset},
		"at the leader's start":             {nil, 0, FollowStream},
		"in the ISR":                        {[]func(*deleting){inSync}, 6, FollowStream},
		"in the ELR":                        {[]func(*deleting){eligible}, 6, FollowStream},
		"in the ELR, after a loss":          {[]func(*deleting){lossy, eligible}, 6, FollowReset},
		"the bucket has the difference":     {[]func(*deleting){tiered(6)}, 6, FollowStream},
		"the bucket has a part of it":       {[]func(*deleting){tiered(5)}, 6, FollowReset},
		"the bucket has it, after a loss":   {[]func(*deleting){lossy, tiered(6)}, 6, FollowReset},
		"the leader's copy of it is broken": {[]func(*deleting){damaged}, 6, FollowStream},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newDeleting(t, compat.Newest)
			c.disconnect(3)
			for _, step := range test.steps {
				step(c)
			}
			d := c.node(1).p.Follow(FollowRequest{
				Follower: 3, BrokerEpoch: c.node(3).epoch, LeaderEpoch: c.meta.LeaderEpoch,
				LogEnd: test.start, LastEpoch: kafka.NoLeaderEpoch,
			})
			if d.Action != test.want || d.Reset.Offset != 0 {
				t.Errorf("%s: %+v, want the action %d", name, d, test.want)
			}
		})
	}
}

// A standby's leader has discarded its log, and has loaded the offsets 0 to 9 again before its
// empty follower in the ISR asks.
func TestEmptyFollowerAboveADiscard(t *testing.T) {
	for name, test := range map[string]struct {
		reason   string
		start    kafka.Offset
		uploaded kafka.Offset
		want     FollowAction
	}{
		"above the leader's start":      {metadata.DiscardReason, 6, 0, FollowTruncate},
		"above the leader's end":        {metadata.DiscardReason, 20, 0, FollowTruncate},
		"at the leader's start":         {metadata.DiscardReason, 0, 0, FollowStream},
		"the bucket has the difference": {metadata.DiscardReason, 6, 6, FollowStream},
		"without a discard":             {"elected", 6, 0, FollowStream},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := newMemDisk()
			p := newPartition(testID, "orders", d, config.Default().Topic, testNode(1))
			p.setSource(testSource{})
			for range 10 {
				if _, err := d.Append(batch(1), 0, 0); err != nil {
					t.Fatal(err)
				}
			}
			m := leading(6, 6, 1, 2)
			cause := &metadata.Cause{Reason: test.reason}
			m.History = []metadata.Change{{LeaderEpoch: 6, Leader: 1, ISR: m.ISR, Cause: cause}}
			apply(t, p, m)
			p.tier.Store(&metadata.Tier{End: test.uploaded})
			got := p.Follow(FollowRequest{
				Follower: 2, BrokerEpoch: 1000, LeaderEpoch: 6, LogEnd: test.start, LastEpoch: kafka.NoLeaderEpoch,
			})
			if got.Action != test.want || got.Truncate.Offset != 0 {
				t.Errorf("%s: %+v, want the action %d", name, got, test.want)
			}
		})
	}
}
