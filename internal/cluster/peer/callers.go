package peer

import (
	"maps"
	"slices"
	"time"
)

// caller is a member of another cluster that has dialled this node as one of its own.
type caller struct {
	identity Identity
	at       time.Time
}

const (
	// callersMax bounds Node.mu.callers: an unknown client can claim any ID.
	callersMax = 16
	// callerMemory is much longer than the pause between two redials.
	callerMemory = 10 * time.Second
)

// noteCaller records the sender of a hello if it belongs to another cluster, and expects this
// node's broker ID at this address.
func (n *Node) noteCaller(h hello) {
	if h.kind != Control || h.expected != n.opts.Self.Broker || !n.Self().isOutside(h.identity) {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forgetCallersLocked()
	if _, known := n.mu.callers[h.identity.Broker]; known || len(n.mu.callers) < callersMax {
		n.mu.callers[h.identity.Broker] = caller{h.identity, n.opts.Clock.Now()}
	}
}

// isOutside reports whether the other node is in a cluster, and this one is not in the same.
func (id Identity) isOutside(other Identity) bool {
	return other.ClusterID != "" && other.Lineage().Cluster() != id.Lineage().Cluster()
}

// forgetCallersLocked drops the callers whose cluster this node has joined, and those that no
// longer call. A node without a cluster admits its callers, so they need not call again.
func (n *Node) forgetCallersLocked() {
	self, now := n.Self(), n.opts.Clock.Now()
	for id, c := range n.mu.callers {
		if !self.isOutside(c.identity) || self.ClusterID != "" && now.Sub(c.at) > callerMemory {
			delete(n.mu.callers, id)
		}
	}
}

// ExpectedBy returns the members of other clusters that expect this node's broker ID at its
// address, sorted by their IDs. It does not block.
func (n *Node) ExpectedBy() (members []Identity) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forgetCallersLocked()
	for _, id := range slices.Sorted(maps.Keys(n.mu.callers)) {
		members = append(members, n.mu.callers[id].identity)
	}
	return members
}
