package standby

import (
	"fmt"
	"slices"
)

// Clients must not get the records that the followed cluster has erased. So a promotion waits until
// no in-sync replica has them: a follower can serve fetches, and can be the leader a moment later.
// A node that cannot erase them, such as one with a full disk, no longer counts once it is stopped.

// unerased returns NodeStatus.Unerased.
func (s *Service) unerased() string {
	img := s.o.Store.Image()
	if img.Follows() == "" || img.Promotes() == "" {
		return ""
	}
	for id := range img.ErasedPartitions() {
		meta := img.Partition(id)
		if meta == nil || !slices.Contains(meta.ISR, s.o.NodeID) {
			continue
		}
		p, err := s.o.Replicas.Partition(id)
		if err != nil { // it serves nothing
			continue
		}
		switch why := p.Unerased(); {
		case why == "":
		case len(meta.ISR) > 1:
			return fmt.Sprintf("%s; to go on with the other replicas, stop node %d", why, s.o.NodeID)
		default:
			return why + "; no other replica is in sync, so keep the node running"
		}
	}
	return ""
}

// unerasedIn returns what a promotion waits for until the nodes lack the erased records; "" if
// nothing.
func unerasedIn(nodes []*NodeStatus) (why string) {
	for _, n := range nodes {
		why = max(why, n.Unerased) // the nodes are in no order, and the text should be stable
	}
	return why
}
