package rebalance

import (
	"cmp"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Resize plans the moves that give each partition of a topic the given number of replicas. New
// replicas are placed as in [Make]. If replicas must go, it removes first those on leaving brokers,
// then those that are out of sync, that share a rack, and that are on the brokers with the most
// replicas.
func Resize(c Cluster, topic *metadata.Topic, replicas int) (Plan, error) {
	p := newPlanner(c)
	for _, part := range p.partitions {
		if part.topic != topic {
			continue
		}
		for len(part.to) > replicas {
			p.shrink(part, topic.Partitions.At(part.index).ISR)
		}
		for len(part.to) < replicas {
			if !p.grow(part) {
				return Plan{}, fmt.Errorf("partition %s/%d cannot get %d replicas: %s", topic.Name, part.index, replicas, p.why(part))
			}
		}
	}
	return p.plan(c.Image.Offset()), nil
}

func (p *planner) grow(part *partition) bool {
	best := p.bestBy(part, func(b *broker) int {
		return p.racksOf(&partition{to: append(slices.Clone(part.to), b.id)}, nil, nil)
	})
	if best == nil { // as for a new topic
		best = p.emptiedFor(part)
	}
	if best == nil {
		return false
	}
	part.to = append(slices.Clone(part.to), best.id)
	part.goal = ReplicationFactor
	part.spread[best.index]++
	best.replicas++
	best.used += part.bytes
	best.peak += part.bytes
	return true
}

func (p *planner) shrink(part *partition, isr []kafka.BrokerID) {
	worst, worstRacks := -1, 0
	placed := part.topic.Partitions.At(part.index).Placed() // keeps its preferred leader
	for i, id := range slices.Backward(part.to) {           // the preferred leader last
		b := p.byID[id]
		racks := p.racksOf(&partition{to: slices.Delete(slices.Clone(part.to), i, i+1)}, nil, nil)
		if worst >= 0 {
			w := p.byID[part.to[worst]]
			if cmp.Or(compareBool(b.leaves, w.leaves), compareBool(!slices.Contains(isr, b.id), !slices.Contains(isr, w.id)),
				compareBool(false, i == 0 && placed), cmp.Compare(racks, worstRacks), cmp.Compare(b.replicas, w.replicas)) <= 0 {
				continue
			}
		}
		worst, worstRacks = i, racks
	}
	b := p.byID[part.to[worst]]
	part.to = slices.Delete(slices.Clone(part.to), worst, worst+1)
	part.goal = ReplicationFactor
	part.spread[b.index]--
	b.replicas--
	b.used -= part.bytes
	if worst == 0 {
		b.preferred--
		p.byID[part.to[0]].preferred++
	}
}
