package store

import "chronik/internal/base/kafka"

// role is what this node does for a partition, as far as the store needs to know. It is one value,
// so that no background job sees half of a change.
type role uint32

const (
	roleUnknown   role = iota // since the start, or a leader has received another leader's records
	roleFollowing             // its log start follows the leader's
	roleLeading
	roleMirroring // it leads, but the records come from another cluster
)

func (p *Partition) is(r role) bool { return role(p.role.Load()) == r }

// copies reports whether the records, and the log start, come from another log.
func (p *Partition) copies() bool {
	r := role(p.role.Load())
	return r == roleFollowing || r == roleMirroring
}

// assume sets the role for a leader epoch, and rejects the appends of older ones. The caller holds
// p.appending.
func (p *Partition) assume(r role, epoch kafka.LeaderEpoch) {
	p.fence = max(p.fence, epoch)
	p.role.Store(uint32(r))
}

// noteReplicated ends a leadership, because another leader's records arrive.
func (p *Partition) noteReplicated() { p.role.CompareAndSwap(uint32(roleLeading), uint32(roleUnknown)) }
