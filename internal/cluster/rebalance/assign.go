package rebalance

import (
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
)

// Assign plans the move of one partition to registered brokers that an operator has chosen.
func Assign(c Cluster, tp kafka.TopicPartition, to []kafka.BrokerID) Plan {
	p := newPlanner(c)
	for _, part := range p.partitions {
		if part.topic.TopicPartition(part.index) == tp {
			p.assign(part, to, c.Replicas)
		}
	}
	return p.plan(c.Image.Offset())
}

func (p *planner) assign(part *partition, to []kafka.BrokerID, has map[kafka.BrokerID]map[kafka.TopicPartition]int64) {
	tp := part.topic.TopicPartition(part.index)
	for rank, id := range part.to {
		b := p.byID[id]
		b.replicas--
		if rank == 0 {
			b.preferred--
		}
		if !slices.Contains(to, id) {
			b.used -= part.bytes
		}
	}
	for rank, id := range to {
		b := p.byID[id]
		b.replicas++
		if rank == 0 {
			b.preferred++
		}
		if slices.Contains(part.to, id) {
			continue
		}
		left := max(0, part.bytes-has[id][tp])
		b.used, b.peak = b.used+left, b.peak+left
		// The broker may still have the replica, which a move in progress was about to remove. It
		// then needs no more space.
		stays := slices.Contains(part.topic.Partitions.At(part.index).Replicas, id)
		if !stays && b.capacity > 0 && b.peak > b.capacity/100*diskMaxPercent {
			p.unmet = append(p.unmet, Unmet{Topic: part.topic.Name, Partition: part.index, Goal: Disks, Broker: id,
				Reason: fmt.Sprintf("the disk of broker %d would be more than %d %% full", id, diskMaxPercent)})
		}
	}
	part.to, part.goal = slices.Clone(to), Requested
}
