package rebalance

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// cordonedBesides returns the brokers that stay and are cordoned (KIP-1066), except for the given
// ones.
func (p *planner) cordonedBesides(others ...kafka.BrokerID) (ids []kafka.BrokerID) {
	for _, b := range p.brokers {
		if b.cordoned && !b.leaves && !slices.Contains(others, b.id) {
			ids = append(ids, b.id)
		}
	}
	return ids
}

// cordonedInOtherRacks returns the cordoned brokers in racks without a replica of the partition.
func (p *planner) cordonedInOtherRacks(part *partition) []kafka.BrokerID {
	return slices.DeleteFunc(p.cordonedBesides(), func(id kafka.BrokerID) bool {
		return slices.ContainsFunc(part.to, func(replica kafka.BrokerID) bool { return p.byID[replica].rack == p.byID[id].rack })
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
