package metadata

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// This file says which replicas are taken at their word; see controller/decide/README.md.

// Standing says how far the cluster relies on a replica; a higher one is relied on more.
type Standing int8

const (
	// Outside is neither in the ISR nor in the ELR.
	Outside Standing = iota
	// Crashed is in the ELR, but leads only after a comparison of logs, in which it is a witness.
	Crashed
	// Eligible is in the ELR, and leads if no member of the ISR can; but see Image.Reserves.
	Eligible
	// InSync is in the ISR.
	InSync
)

// Standing returns the standing of a broker's replica.
func (p *Partition) Standing(id kafka.BrokerID) Standing {
	switch {
	case slices.Contains(p.ISR, id):
		return InSync
	case !slices.Contains(p.ELR, id):
		return Outside
	case slices.Contains(p.LastKnownELR, id):
		return Crashed
	}
	return Eligible
}

// Candidates returns the replicas that have all committed records unless their disks fail them: the
// ISR and the ELR.
func (p *Partition) Candidates() []kafka.BrokerID { return slices.Concat(p.ISR, p.ELR) }

// InSyncAtLastCommit reports whether nothing was committed without a replica. Unlike a candidate,
// it may have lost records that were not fsynced.
func (p *Partition) InSyncAtLastCommit(id kafka.BrokerID) bool {
	return slices.Contains(p.Candidates(), id) || slices.Contains(p.LastKnownELR, id)
}

// Trusted returns the members of the ELR that have not crashed, and so can be elected without a
// comparison of logs.
func (p *Partition) Trusted() []kafka.BrokerID { return lists.Without(p.ELR, p.LastKnownELR) }

// HasELR reports whether the partition has an ELR or a last known one. Nothing may be committed
// until they are cleared.
func (p *Partition) HasELR() bool { return len(p.ELR)+len(p.LastKnownELR) > 0 }

// MayHaveLost reports whether an election after a leader epoch may have lost committed records.
func (p *Partition) MayHaveLost(after kafka.LeaderEpoch) bool {
	return p.loss.Epoch > max(after, 0) || p.Past().Lossy > after
}

// LostFrom returns the offset from which elections may have lost committed records; 0 if that is
// unknown.
func (p *Partition) LostFrom() kafka.Offset { return p.loss.Offset }
