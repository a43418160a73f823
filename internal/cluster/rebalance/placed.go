package rebalance

import (
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// countPlaced notes from which brokers an operator has moved a partition, and to which.
func (p *planner) countPlaced(m *metadata.Partition) {
	if !m.Placed() {
		return
	}
	for _, id := range m.PlacedFrom {
		if b := p.byID[id]; b != nil {
			b.vacated++
		}
	}
	for _, id := range m.Target() {
		p.byID[id].vacated--
		p.byID[id].placed++
	}
}

// fills reports whether the broker may get replicas merely to balance the cluster. It may not if an
// operator has moved more replicas off it than onto it, because the operator may be emptying it in
// several steps.
func (b *broker) fills() bool { return b.takes && b.vacated <= 0 }

// reserve returns a broker that an operator has emptied, to take over the partition's replica from
// the leaving broker from; nil if none should. Such a broker is used only if from drains to it, or
// if from is lost or unregistered and best, the best other candidate, is nil.
func (p *planner) reserve(part *partition, from, best *broker) *broker {
	if successor := p.byID[from.successor]; successor != nil && fitsEmptied(part, successor) {
		return successor
	}
	if from.gone && best == nil {
		return p.emptiedFor(part)
	}
	return nil
}

// emptiedFor returns a broker that an operator has emptied and that can take a replica of the
// partition, or nil.
func (p *planner) emptiedFor(part *partition) *broker {
	for _, b := range p.brokers {
		if fitsEmptied(part, b) {
			return b
		}
	}
	return nil
}

func fitsEmptied(part *partition, b *broker) bool {
	return b.emptied && b.serves && !b.cordoned && hasRoom(part, b)
}

// placedAdvice returns a message suffix about the replicas that an operator has placed on a broker.
func placedAdvice(b *broker) string {
	if b.placed == 0 {
		return ""
	}
	return fmt.Sprintf("; an operator has placed %d of its replicas: move them, or run 'chronik cluster release' for their topics", b.placed)
}

// cordonedInOtherRacks returns the cordoned brokers (KIP-1066) in racks without a replica of the
// partition.
func (p *planner) cordonedInOtherRacks(part *partition) []kafka.BrokerID {
	return p.staying(nil, func(b *broker) bool {
		return b.cordoned && !slices.ContainsFunc(part.to, func(id kafka.BrokerID) bool { return p.byID[id].rack == b.rack })
	})
}

// replaceable reports whether a broker that stays and is not cordoned has no replica of the
// partition.
func (c *Cluster) replaceable(p *metadata.Partition) bool {
	for b := range c.Image.Brokers() {
		if !c.leaves(b.ID) && !slices.Contains(p.Replicas, b.ID) && !c.Image.Cordoned(b.ID) {
			return true
		}
	}
	return false
}
