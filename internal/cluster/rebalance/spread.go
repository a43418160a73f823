package rebalance

import (
	"cmp"
	"iter"
	"slices"
)

// topics yields the partitions of each topic.
func (p *planner) topics() iter.Seq[[]*partition] {
	return func(yield func([]*partition) bool) {
		for start := 0; start < len(p.partitions); {
			end := start + 1
			for end < len(p.partitions) && p.partitions[end].topic == p.partitions[start].topic {
				end++
			}
			if !yield(p.partitions[start:end]) {
				return
			}
			start = end
		}
	}
}

// spreadTopic evens out a topic's replicas over the brokers that take replicas, if one broker has
// many more than another.
func (p *planner) spreadTopic(partitions []*partition) {
	spread := partitions[0].spread
	if slices.Max(spread) <= spreadMin {
		return
	}
	p.even(&evening{
		goal: TopicSpread, partitions: partitions, prefer: crowdedTopicFirst, suited: harmless,
		compare: func(a, b *broker) int {
			return cmp.Or(cmp.Compare(spread[a.index], spread[b.index]), cmp.Compare(a.replicas, b.replicas))
		},
		begins:    func(from, to *broker) bool { return spread[from.index]-spread[to.index] > spreadMin },
		continues: func(from, to *broker) bool { return spread[from.index]-spread[to.index] > 1 },
	})
}

func smallestFirst(a, b *partition) int { return cmp.Compare(a.bytes, b.bytes) }

// crowdedTopicFirst orders partitions by how many replicas their topic has on the broker from, most
// first, and then by size, smallest first.
func crowdedTopicFirst(a, b *partition, from *broker) int {
	return cmp.Or(cmp.Compare(b.spread[from.index], a.spread[from.index]), smallestFirst(a, b))
}

// harmless reports whether a move neither makes its topic's spread less even nor overfills a disk.
func harmless(part *partition, from, to *broker) bool {
	return part.spread[from.index] > part.spread[to.index] && !overfills(from, to, part.bytes)
}

// extremes returns the greatest and the least broker by compare, among those for which counts
// returns true; nil if there are none.
func (p *planner) extremes(counts func(*broker) bool, compare func(a, b *broker) int) (most, least *broker) {
	for _, b := range p.brokers {
		if !counts(b) {
			continue
		}
		if most == nil || compare(b, most) > 0 {
			most = b
		}
		if least == nil || compare(b, least) < 0 {
			least = b
		}
	}
	return most, least
}

// overfills reports whether a move would fill the receiving disk beyond diskSettledPercent, and
// make it fuller than the donor's.
func overfills(from, to *broker, bytes int64) bool {
	return to.crowded(bytes) && (from.capacity == 0 || (to.used+bytes)*100/to.capacity > from.used*100/from.capacity+1)
}

// uneven reports whether the highest and lowest counts, most and least, are far enough apart to
// start moves. One of them must be more than percent off the mean. They must also differ from each
// other by more than that margin and by more than allowed, because racks of different sizes may
// keep both off the mean.
func uneven(most, least, mean, percent, allowed int) bool {
	margin := mean * percent / 100
	return max(most-mean, mean-least) > margin && most-least > max(allowed, margin)
}

// meanReplicas returns the mean number of replicas of the brokers that take new replicas.
func (p *planner) meanReplicas() int {
	total, takers := 0, 0
	for _, b := range p.brokers {
		if b.takes {
			total += b.replicas
			takers++
		}
	}
	return total / max(1, takers)
}

// spreadReplicas evens out the number of replicas, without harm to the spread of topics.
func (p *planner) spreadReplicas() {
	mean := p.meanReplicas()
	p.even(&evening{
		goal: ReplicaSpread, partitions: p.partitions, prefer: crowdedTopicFirst, suited: harmless,
		compare:   func(a, b *broker) int { return cmp.Compare(a.replicas, b.replicas) },
		begins:    func(from, to *broker) bool { return uneven(from.replicas, to.replicas, mean, spreadPercent, spreadMin) },
		continues: func(from, to *broker) bool { return uneven(from.replicas, to.replicas, mean, settledPercent, 1) },
	})
}

// spreadDisks moves replicas from fuller to emptier disks, in percent, if the disks differ much.
// The number of replicas may become as uneven as the earlier goals allow.
func (p *planner) spreadDisks() {
	mean := p.meanReplicas()
	fullness := func(b *broker) int64 { return b.used * 100 / max(1, b.capacity) }
	p.even(&evening{
		goal: DiskSpread, partitions: p.partitions,
		prefer:    func(a, b *partition, _ *broker) int { return smallestFirst(b, a) }, // largest first, so that few moves suffice
		compare:   func(a, b *broker) int { return cmp.Compare(fullness(a), fullness(b)) },
		begins:    func(from, to *broker) bool { return fullness(from)-fullness(to) > diskSpreadPercent },
		continues: func(from, to *broker) bool { return fullness(from)-fullness(to) > diskEvenPercent },
		allows: func(from, to *broker) bool {
			least, most := p.rangeAfter(from, to, func(b *broker) int { return b.replicas })
			return from.capacity > 0 && to.capacity > 0 && !uneven(most, least, mean, spreadPercent, spreadMin)
		},
		suited: func(part *partition, from, to *broker) bool {
			if part.bytes == 0 || to.crowded(part.bytes) || (from.used-part.bytes)*100/from.capacity < (to.used+part.bytes)*100/to.capacity {
				return false
			}
			least, most := p.rangeAfter(from, to, func(b *broker) int { return part.spread[b.index] })
			return most-least <= spreadMin
		},
	})
}

// rangeAfter returns the lowest and the highest value of count among the brokers that take
// replicas, after one replica has moved between the given brokers.
func (p *planner) rangeAfter(from, to *broker, count func(*broker) int) (least, most int) {
	least, most = count(from)-1, count(to)+1
	for _, b := range p.brokers {
		if b.fills() && b != from && b != to {
			least, most = min(least, count(b)), max(most, count(b))
		}
	}
	return least, most
}
