package rebalance

import (
	"cmp"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// planner is a plan under construction: the state that the cluster will have after the moves so
// far.
type planner struct {
	img        *metadata.Image
	brokers    []*broker // sorted by ID
	byID       map[kafka.BrokerID]*broker
	partitions []*partition // sorted by topic and index
	racks      int          // number of racks with a healthy broker that is not leaving
	unmet      []Unmet
}

type broker struct {
	id     kafka.BrokerID
	index  int // the broker's position in planner.brokers
	rack   string
	leaves bool // no replica may stay on the broker
	gone   bool // the broker is lost or not registered; this implies leaves
	serves bool // the broker is not leaving, fenced, demoted or shutting down
	takes  bool // the broker accepts new replicas: it serves, and is neither cordoned nor emptied by an operator

	cordoned bool
	emptied  bool // an operator has moved all replicas off the broker
	// vacated is how many more replicas operators have moved off the broker than onto it. placed is
	// how many of the broker's replicas operators have placed.
	vacated, placed int
	// successor takes this broker's replicas where possible; kafka.NoLeader for any broker.
	successor kafka.BrokerID

	replicas, preferred int
	capacity            int64 // size of the disk in bytes; 0 if unknown
	used, peak          int64
	before              Load
}

type partition struct {
	topic *metadata.Topic
	index int32
	// from lists the current replicas, or the target of a reassignment in progress. The field to
	// lists the replicas after the plan.
	from, to []kafka.BrokerID
	// moving is true for partitions that the plan changes only to take replicas off leaving
	// brokers: partitions that already move, have no leader to copy from, or were placed by an
	// operator.
	moving bool
	bytes  int64
	goal   Goal
	spread []int // how many of the topic's replicas each broker has, by broker index; shared by its partitions
	leads  []int // like spread, but counts preferred leaders; set by spreadLeaders
}

// Make computes a plan. It is pure, and equal clusters give equal plans.
func Make(c Cluster) Plan {
	p := newPlanner(c)
	p.evacuate(func(b *broker) bool { return b.gone }) // lost brokers first, before drains use up the free space
	p.evacuate(func(b *broker) bool { return b.leaves && !b.gone })
	p.spreadRacks()
	p.relieveDisks()
	for topic := range p.topics() {
		p.spreadTopic(topic)
	}
	p.spreadReplicas()
	p.spreadDisks()
	p.spreadLeaders()
	return p.plan(c.Image.Offset())
}

func newPlanner(c Cluster) *planner {
	p := &planner{img: c.Image, byID: map[kafka.BrokerID]*broker{}}
	add := func(b *broker) {
		b.capacity, b.used = c.Disks[b.id].Capacity, c.Disks[b.id].Used
		b.peak = b.used
		p.brokers = append(p.brokers, b)
		p.byID[b.id] = b
	}
	racks := map[string]bool{}
	for b := range c.Image.Brokers() {
		add(&broker{id: b.ID, rack: b.Rack, leaves: c.leaves(b.ID), gone: c.Lost[b.ID], serves: c.serves(b), takes: c.takes(b),
			cordoned: c.Image.Cordoned(b.ID), emptied: c.Image.Emptied(b.ID), successor: c.Image.DrainTo(b.ID)})
		if c.serves(b) && !c.Image.Emptied(b.ID) {
			racks[b.Rack] = true
		}
	}
	p.racks = len(racks)
	for topic, m := range c.Image.Partitions() {
		replicas := m.Target()
		for _, id := range replicas {
			if p.byID[id] == nil { // the broker was removed from the cluster
				add(&broker{id: id, leaves: true, gone: true, successor: kafka.NoLeader})
			}
		}
		p.partitions = append(p.partitions, &partition{topic: topic, index: m.Index, from: replicas, to: replicas,
			moving: m.Reassignment != nil || m.Leader == kafka.NoLeader || m.Placed(), bytes: c.Sizes[topic.TopicPartition(m.Index)]})
		p.count(c, topic.TopicPartition(m.Index), m)
		p.countPlaced(m)
	}
	slices.SortFunc(p.brokers, func(a, b *broker) int { return cmp.Compare(a.id, b.id) })
	for i, b := range p.brokers {
		b.index = i
	}
	var spread []int
	for i, part := range p.partitions {
		if i == 0 || part.topic != p.partitions[i-1].topic {
			spread = make([]int, len(p.brokers))
		}
		part.spread = spread
		for rank, id := range part.to {
			b := p.byID[id]
			b.replicas++
			spread[b.index]++
			if rank == 0 {
				b.preferred++
			}
		}
	}
	for _, b := range p.brokers {
		b.before = Load{ID: b.id, ReplicasBefore: b.replicas, PreferredBefore: b.preferred,
			DiskBefore: c.Disks[b.id].Used, DiskCapacity: b.capacity, Leaves: b.leaves,
			Vacated: max(b.vacated, 0)}
	}
	return p
}

// count adjusts the disks' usage for a reassignment in progress. It adds the bytes that remain to
// be copied, and subtracts the bytes that will be deleted.
func (p *planner) count(c Cluster, tp kafka.TopicPartition, m *metadata.Partition) {
	for _, id := range m.Reassignment.Adding() {
		left := max(0, c.Sizes[tp]-c.Replicas[id][tp])
		p.byID[id].used += left
		p.byID[id].peak += left
	}
	for _, id := range m.Reassignment.Removing() {
		if b := p.byID[id]; b != nil {
			b.used -= c.Replicas[id][tp]
		}
	}
}

// replace puts the partition's replica on another broker.
func (p *planner) replace(part *partition, from, to *broker, goal Goal) {
	next := slices.Clone(part.to)
	rank := slices.Index(next, from.id)
	next[rank] = to.id
	part.to = next
	part.goal = cmp.Or(part.goal, goal)
	from.replicas--
	to.replicas++
	part.spread[from.index]--
	part.spread[to.index]++
	if rank == 0 {
		from.preferred--
		to.preferred++
	}
	from.used -= part.bytes
	to.used += part.bytes
	to.peak += part.bytes
}

// fits reports whether the broker accepts new replicas and has room for the partition.
func (p *planner) fits(part *partition, to *broker) bool { return to.takes && hasRoom(part, to) }

func hasRoom(part *partition, to *broker) bool {
	return !slices.Contains(part.to, to.id) && (to.capacity == 0 || to.peak+part.bytes <= to.capacity/100*diskMaxPercent)
}

// crowded reports whether the disk would be above diskSettledPercent with that many more bytes.
func (b *broker) crowded(more int64) bool { return b.above(diskSettledPercent, more) }

func (b *broker) above(percent, more int64) bool {
	return b.capacity > 0 && b.used+more > b.capacity/100*percent
}

// racksOf returns the number of racks that the partition's replicas would span after one replica
// has moved between the given brokers.
func (p *planner) racksOf(part *partition, from, to *broker) int {
	racks := make([]string, 0, 8)
	for _, id := range part.to {
		b := to
		if from == nil || id != from.id {
			b = p.byID[id]
		}
		if !slices.Contains(racks, b.rack) {
			racks = append(racks, b.rack)
		}
	}
	return len(racks)
}

// losesRack reports whether moving one replica between the given brokers would leave the partition
// in fewer racks.
func (p *planner) losesRack(part *partition, from, to *broker) (loses bool) {
	if from.rack == to.rack {
		return false
	}
	for _, id := range part.to {
		if id == from.id {
			continue
		}
		switch p.byID[id].rack {
		case from.rack:
			return false
		case to.rack:
			loses = true
		}
	}
	return loses
}

// best returns the best broker to take over the partition's replica on broker from; nil if none
// can.
func (p *planner) best(part *partition, from *broker) *broker {
	return p.bestBy(part, func(b *broker) int { return p.racksOf(part, from, b) })
}

// bestBy returns the broker that should get a replica of the partition; nil if none can. racksWith
// returns the number of racks that the partition would then span.
func (p *planner) bestBy(part *partition, racksWith func(*broker) int) *broker {
	var best *broker
	var bestRacks int
	for _, b := range p.brokers {
		if !p.fits(part, b) {
			continue
		}
		racks := racksWith(b)
		if best == nil || cmp.Or(cmp.Compare(bestRacks, racks), compareBool(b.crowded(part.bytes), best.crowded(part.bytes)),
			compareBool(best.fills(), b.fills()), cmp.Compare(part.spread[b.index], part.spread[best.index]), cmp.Compare(b.replicas, best.replicas)) < 0 {
			best, bestRacks = b, racks
		}
	}
	return best
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

func (p *planner) evacuate(empties func(*broker) bool) {
	for _, part := range p.partitions {
		for _, id := range part.to {
			from := p.byID[id]
			if !empties(from) {
				continue
			}
			if only := p.awaited(part); len(only) > 0 { // a move could not finish until one of these brokers returns
				p.stay(part, from, only, "only the brokers %v have all its records, and none of them can lead now", only)
				continue
			}
			if len(part.topic.Partitions.At(part.index).ISR) == 0 { // the controller refuses to move a partition with an empty ISR
				p.stay(part, from, nil, "no replica has all its records: "+
					"elect one of them with 'kafka-leader-election.sh --election-type unclean', or delete the topic")
				continue
			}
			to := p.best(part, from)
			if successor := p.byID[from.successor]; successor != nil && p.fits(part, successor) {
				to = successor
			}
			if to = cmp.Or(p.reserve(part, from, to), to); to != nil {
				p.replace(part, from, to, Evacuate)
				// Keep later goals off this partition. Their changes would delay the move, and
				// would run even if an operator has stopped automatic moves.
				part.moving = true
				continue
			}
			if later := p.later(part, from); len(later) > 0 {
				p.stay(part, from, later, "the replica of broker %d waits for one of the brokers %v, which are fenced, demoted or shutting down", id, later)
				continue
			}
			p.stay(part, from, nil, "no broker can take the replica of broker %d: %s", id, p.why(part))
			if from.gone {
				part.moving = true // leave this partition alone; other moves continue meanwhile
			}
		}
	}
}

// stay records, as an unmet goal, that a replica cannot be moved off a leaving broker.
func (p *planner) stay(part *partition, on *broker, waitsFor []kafka.BrokerID, reason string, args ...any) {
	p.unmet = append(p.unmet, Unmet{
		Topic: part.topic.Name, Partition: part.index, Goal: Evacuate,
		Broker: on.id, WaitsFor: waitsFor, Reason: fmt.Sprintf(reason, args...),
	})
}

// awaited returns the brokers that could lead a leaderless partition. One of them must return
// before the partition can be copied.
func (p *planner) awaited(part *partition) []kafka.BrokerID {
	m := part.topic.Partitions.At(part.index)
	if m.Leader != kafka.NoLeader {
		return nil
	}
	return slices.DeleteFunc(complete(m), func(id kafka.BrokerID) bool { return p.img.Broker(id) == nil })
}

// complete returns the brokers that have all committed records.
func complete(m *metadata.Partition) []kafka.BrokerID {
	return slices.Sorted(slices.Values(slices.Concat(m.ISR, m.ELR)))
}

// later returns the brokers that could take a replica of the partition if they were not fenced,
// demoted or shutting down.
func (p *planner) later(part *partition, from *broker) []kafka.BrokerID {
	return p.staying(part.to, func(b *broker) bool {
		wanted := !b.emptied || from.gone || from.successor == b.id // a broker that an operator has emptied qualifies only in the cases of planner.reserve
		return !b.serves && !b.cordoned && wanted
	})
}

// staying returns the brokers that are not leaving and for which match returns true, without those
// in except.
func (p *planner) staying(except []kafka.BrokerID, match func(*broker) bool) (ids []kafka.BrokerID) {
	for _, b := range p.brokers {
		if !b.leaves && match(b) && !slices.Contains(except, b.id) {
			ids = append(ids, b.id)
		}
	}
	return ids
}

// closedAdvice returns a message suffix about the cordoned and emptied brokers, except for the
// given ones.
func (p *planner) closedAdvice(except ...kafka.BrokerID) string {
	return metadata.CordonAdvice(p.staying(except, func(b *broker) bool { return b.cordoned })...) +
		metadata.EmptiedAdvice(p.staying(except, func(b *broker) bool { return b.emptied })...)
}

// why explains why the other brokers cannot take a replica of the partition.
func (p *planner) why(part *partition) string {
	has, full, closed := 0, 0, 0
	for _, b := range p.brokers {
		switch {
		case b.leaves:
		case slices.Contains(part.to, b.id):
			has++
		case b.cordoned, b.emptied:
		case !b.takes:
			closed++
		default:
			full++
		}
	}
	return fmt.Sprintf("of the brokers that stay, %d have one already, %d have too little disk space, %d are fenced, demoted or shutting down%s",
		has, full, closed, p.closedAdvice(part.to...))
}

func (p *planner) fail(part *partition, goal Goal, reason string) {
	p.unmet = append(p.unmet, Unmet{Topic: part.topic.Name, Partition: part.index, Goal: goal, Broker: kafka.NoLeader, Reason: reason})
}

// spreadRacks moves replicas that share a rack to racks without a replica of the partition.
func (p *planner) spreadRacks() {
	for _, part := range p.partitions {
		if part.moving {
			continue
		}
		for have := p.racksOf(part, nil, nil); have < min(len(part.to), p.racks); have++ {
			from, to := p.rackMove(part, have)
			if to == nil {
				p.fail(part, Racks, fmt.Sprintf("its %d replicas are in %d racks, and no broker of another rack has space%s",
					len(part.to), have, metadata.CordonAdvice(p.cordonedInOtherRacks(part)...)))
				break
			}
			p.replace(part, from, to, Racks)
		}
	}
}

// rackMove returns the move that gives the partition one rack more than it has; nil if there is
// none.
func (p *planner) rackMove(part *partition, have int) (from, to *broker) {
	for _, id := range slices.Backward(part.to) { // consider the preferred leader last
		from := p.byID[id]
		if to := p.best(part, from); to != nil && p.racksOf(part, from, to) > have {
			return from, to
		}
	}
	return nil, nil
}

// relieveDisks moves the smallest partitions off disks that would be above diskTargetPercent.
func (p *planner) relieveDisks() {
	for _, from := range p.brokers {
		if from.leaves || !from.above(diskTargetPercent, 0) {
			continue
		}
		partitions := on(p.partitions, from)
		slices.SortStableFunc(partitions, smallestFirst)
		for _, part := range partitions {
			if !from.crowded(0) {
				break
			}
			to := p.best(part, from)
			if part.bytes == 0 || to == nil || to.crowded(part.bytes) || p.losesRack(part, from, to) {
				continue
			}
			p.replace(part, from, to, Disks)
		}
		if from.above(diskTargetPercent, 0) {
			p.unmet = append(p.unmet, Unmet{Partition: -1, Goal: Disks, Broker: from.id,
				Reason: fmt.Sprintf("the disk of broker %d stays more than %d %% full: no other broker has space%s%s",
					from.id, diskTargetPercent, p.closedAdvice(from.id), placedAdvice(from))})
		}
	}
}

// on returns the partitions that have a replica on the broker and can be moved.
func on(partitions []*partition, b *broker) []*partition {
	return lists.Filter(partitions, func(part *partition) bool { return !part.moving && slices.Contains(part.to, b.id) })
}

// plan returns the finished plan.
func (p *planner) plan(offset metadata.Offset) Plan {
	plan := Plan{Offset: offset, Unmet: p.unmet}
	for _, part := range p.partitions {
		if slices.Equal(part.from, part.to) {
			continue
		}
		m := Move{Partition: part.topic.TopicPartition(part.index), Topic: part.topic.Name, From: part.from, To: part.to, Goal: part.goal}
		for _, id := range part.to {
			if !slices.Contains(part.from, id) {
				m.Bytes += part.bytes
			}
		}
		m.Repair = slices.ContainsFunc(part.from, func(id kafka.BrokerID) bool { return p.byID[id].gone && !slices.Contains(part.to, id) })
		plan.Moves = append(plan.Moves, m)
	}
	slices.SortStableFunc(plan.Moves, func(a, b Move) int {
		return cmp.Or(compareBool(b.Repair, a.Repair), cmp.Compare(a.Goal, b.Goal), cmp.Compare(a.Bytes, b.Bytes))
	})
	for _, b := range p.brokers {
		l := b.before
		l.Replicas, l.Preferred, l.Disk, l.DiskPeak = b.replicas, b.preferred, b.used, b.peak
		plan.Brokers = append(plan.Brokers, l)
	}
	return plan
}
