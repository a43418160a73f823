package group

import (
	"cmp"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/group/assign"
)

// cooperativeSticky is the built-in assignor for cooperative rebalancing (KIP-429). A leader that
// runs librdkafka copies each member's user data into its assignment. No client reads it there, so
// an upgrade may drop it.
const cooperativeSticky = "cooperative-sticky"

// keepOwned adds to the members of an upgraded group the partitions that they have reported as
// their own in their last JoinGroup, unless these are assigned to another member.
//
// A cooperative member goes on reading during a rebalance, so its assignment does not show all that
// it owns. Suppose that A has partitions 0 and 1, and B joins. The leader gives A only partition 0,
// and partition 1 to nobody until A has revoked it. If a member of the consumer protocol joined now
// and got partition 1, it would read beside A. The same holds for all partitions after a rebalance
// that was interrupted, which has cleared the assignments. As an assigned partition, it moves only
// when A's next JoinGroup no longer reports it.
func (m *Machine) keepOwned(g *consumerGroup, old *classic) {
	type claim struct {
		member     string
		generation int32
		owned      assign.Assignment
	}
	var claims []claim
	for _, mb := range old.members {
		if sub, ok := old.subscriptionOf(mb); ok {
			claims = append(claims, claim{mb.id, sub.Generation, m.ownedBy(sub)})
		}
	}
	// A member that has missed a generation may report partitions that it has lost.
	slices.SortStableFunc(claims, func(a, b claim) int { return cmp.Compare(b.generation, a.generation) })
	for _, c := range claims {
		_, unassigned := assignedIn(old.generation, c.owned).split(func(tp kafka.TopicPartition) bool {
			_, taken := g.owners[tp]
			return taken
		})
		next := *g.members[c.member]
		next.assigned = next.assigned.union(unassigned)
		g.put(&next)
	}
}
