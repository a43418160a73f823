package rebalance

import (
	"cmp"
	"slices"
)

// evening (from "to even out") describes a goal that evens out some quantity, by moving replicas
// from brokers with much of it to brokers with little. Racks and disks may forbid every move
// between the fullest and the emptiest broker, so all pairs that differ enough are tried. Each move
// narrows a difference, so the process ends.
//
// The threshold for the first move is higher than for later ones. With a mean of 100 replicas,
// moves begin once a broker is more than 10 off, and continue until none is more than 3 off. With a
// single threshold, the brokers would stay right at the limit, and each new topic would cause
// moves.
type evening struct {
	goal       Goal
	partitions []*partition
	compare    func(a, b *broker) int // orders brokers by the quantity
	// begins reports whether two brokers differ enough for a first move, and continues whether they
	// still differ enough for further moves.
	begins, continues func(from, to *broker) bool
	allows            func(from, to *broker) bool // nil allows every pair
	// suited reports whether a partition may move between two brokers. prefer sorts the donor's
	// partitions, best candidate first.
	suited func(part *partition, from, to *broker) bool
	prefer func(a, b *partition, from *broker) int

	begun bool
}

func (e *evening) differ(from, to *broker) bool {
	if e.begun {
		return e.continues(from, to)
	}
	return e.begins(from, to)
}

// donor is the state, during one round, of a broker that gives replicas away.
type donor struct {
	partitions []*partition // in order of preference
	// forRack lists, by rack, the partitions that a broker in that rack can take without reducing
	// the partition's number of racks.
	forRack map[string][]*partition
	passed  []int // for each receiver, by index: how many of the partitions were already considered
}

// even makes the moves of a goal. A move can enable another move that the round has already passed
// over, so rounds repeat until a round moves nothing.
func (p *planner) even(e *evening) {
	for p.evenRound(e) {
		continue
	}
}

// evenRound makes one round of moves, and reports whether it has moved a replica. It considers each
// partition only once per pair of brokers, because searching from the start after each move would
// take seconds in a large cluster.
func (p *planner) evenRound(e *evening) (moved bool) {
	if most, least := p.extremes(func(b *broker) bool { return b.takes }, e.compare); most == nil || !e.differ(most, least) {
		return false
	}
	ascending := func(a, b *broker) int { return cmp.Or(e.compare(a, b), cmp.Compare(a.id, b.id)) }
	givers := slices.DeleteFunc(slices.Clone(p.brokers), func(b *broker) bool { return !b.takes })
	receivers := slices.DeleteFunc(slices.SortedFunc(slices.Values(givers), ascending), func(b *broker) bool { return !b.fills() })
	donors := make([]donor, len(p.brokers))
	for len(givers) > 0 && len(receivers) > 0 {
		from := slices.MaxFunc(givers, e.compare)
		if !e.differ(from, receivers[0]) {
			break
		}
		to := p.give(e, from, &donors[from.index], receivers)
		if to == nil {
			givers = slices.DeleteFunc(givers, func(b *broker) bool { return b == from })
			continue
		}
		moved, e.begun = true, true
		receivers = slices.DeleteFunc(receivers, func(b *broker) bool { return b == from || b == to })
		for _, b := range []*broker{from, to} {
			if b.fills() {
				i, _ := slices.BinarySearchFunc(receivers, b, ascending)
				receivers = slices.Insert(receivers, i, b)
			}
		}
	}
	return moved
}

// give moves a replica to the first of the receivers that can take one, and returns that receiver;
// nil if there is none.
func (p *planner) give(e *evening, from *broker, d *donor, receivers []*broker) *broker {
	if d.passed == nil {
		*d = donor{partitions: on(e.partitions, from), forRack: map[string][]*partition{}, passed: make([]int, len(p.brokers))}
		slices.SortStableFunc(d.partitions, func(a, b *partition) int { return e.prefer(a, b, from) })
	}
	for _, to := range receivers {
		if !e.differ(from, to) {
			break
		}
		partitions, known := d.forRack[to.rack]
		if !known {
			partitions = slices.DeleteFunc(slices.Clone(d.partitions), func(part *partition) bool { return p.losesRack(part, from, to) })
			d.forRack[to.rack] = partitions
		}
		passed := &d.passed[to.index]
		if *passed < len(partitions) && e.allows != nil && !e.allows(from, to) {
			*passed = len(partitions)
		}
		for ; *passed < len(partitions); *passed++ {
			part := partitions[*passed]
			// Moves of this round may have changed the partition since it was listed.
			if slices.Contains(part.to, from.id) && p.fits(part, to) && e.suited(part, from, to) && !p.losesRack(part, from, to) {
				p.replace(part, from, to, e.goal)
				return to
			}
		}
	}
	return nil
}
