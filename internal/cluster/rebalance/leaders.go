package rebalance

import (
	"cmp"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// spreadLeaders evens out the preferred leaders by reordering replicas: first within each topic,
// because a topic's partitions often have similar traffic, then over all topics together. Cordoned
// brokers take part, because no replica is added.
func (p *planner) spreadLeaders() {
	for topic := range p.topics() {
		leads := make([]int, len(p.brokers))
		for _, part := range topic {
			leads[p.byID[part.to[0]].index]++
			part.leads = leads
		}
		p.spreadTopicLeaders(topic)
	}
	total, serving := 0, 0
	for _, b := range p.brokers {
		if b.serves {
			total += b.preferred
			serving++
		}
	}
	if serving < 2 {
		return
	}
	most, least := p.extremes(func(b *broker) bool { return b.serves }, func(a, b *broker) int { return cmp.Compare(a.preferred, b.preferred) })
	if !uneven(most.preferred, least.preferred, total/serving, spreadPercent, spreadMin) {
		return
	}
	for p.preferLeast(p.partitions, func(part *partition, from, to *broker) bool {
		return from.preferred-to.preferred >= 2 && part.leads[from.index] > part.leads[to.index] // the move must not make the topic's leaders less even
	}) {
		continue
	}
}

// preferLeast makes the least loaded replica of each partition its preferred leader, considering
// only replicas for which better returns true. It reports whether any preferred leader has changed.
func (p *planner) preferLeast(partitions []*partition, better func(part *partition, from, to *broker) bool) (changed bool) {
	for _, part := range partitions {
		if part.moving {
			continue
		}
		from, best := p.byID[part.to[0]], (*broker)(nil)
		for _, id := range part.to[1:] {
			to := p.byID[id]
			if to.serves && better(part, from, to) && (best == nil ||
				cmp.Or(cmp.Compare(part.leads[to.index], part.leads[best.index]), cmp.Compare(to.preferred, best.preferred)) < 0) {
				best = to
			}
		}
		if best != nil {
			p.prefer(part, best)
			changed = true
		}
	}
	return changed
}

// prefer makes a replica of the partition its preferred leader.
func (p *planner) prefer(part *partition, to *broker) {
	next := append([]kafka.BrokerID{to.id}, lists.Without(part.to, []kafka.BrokerID{to.id})...)
	from := p.byID[part.to[0]]
	part.to, part.goal = next, cmp.Or(part.goal, LeaderSpread)
	from.preferred--
	to.preferred++
	part.leads[from.index]--
	part.leads[to.index]++
}

// spreadTopicLeaders makes the numbers of a topic's preferred leaders as equal as its replicas
// allow.
func (p *planner) spreadTopicLeaders(topic []*partition) {
	leads := topic[0].leads
	for p.preferLeast(topic, func(_ *partition, from, to *broker) bool { return leads[from.index]-leads[to.index] >= 2 }) {
		continue
	}
	settled := make([]bool, len(p.brokers))
	for {
		most, least := (*broker)(nil), (*broker)(nil)
		for _, b := range p.brokers {
			if !settled[b.index] && (most == nil || leads[b.index] > leads[most.index]) {
				most = b
			}
			if b.serves && (least == nil || leads[b.index] < leads[least.index]) {
				least = b
			}
		}
		if most == nil || least == nil || leads[most.index]-leads[least.index] < 2 {
			return
		}
		settled[most.index] = !p.relieve(topic, most)
	}
}

// relieve takes one preferred leadership from a broker, and gives it to a broker that has at least
// two fewer. If the two share no partition, it looks for a chain by a breadth-first search: A
// passes one partition to B, and B another to C. It returns false if there is no chain. Later calls
// for other brokers cannot create one.
func (p *planner) relieve(topic []*partition, from *broker) bool {
	leads, reached := topic[0].leads, make([]*partition, len(p.brokers)) // reached has, by broker index, the partition that the broker would take over
	var to *broker
	for queue := []*broker{from}; len(queue) > 0 && to == nil; queue = queue[1:] {
		for _, part := range topic {
			if part.moving || part.to[0] != queue[0].id {
				continue
			}
			for _, id := range part.to[1:] {
				b := p.byID[id]
				if !b.serves || b == from || reached[b.index] != nil {
					continue
				}
				reached[b.index] = part
				queue = append(queue, b)
				if to == nil && leads[from.index]-leads[b.index] >= 2 {
					to = b
				}
			}
		}
	}
	if to == nil {
		return false
	}
	for to != from {
		part := reached[to.index]
		before := p.byID[part.to[0]]
		p.prefer(part, to)
		to = before
	}
	return true
}
