package replica

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/compat"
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
