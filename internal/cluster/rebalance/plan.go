package rebalance

import (
	"cmp"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Goal is the purpose of a move. Goals are met in this order, and no goal undoes an earlier goal.
// The first four are hard goals: the plan reports those that it cannot meet. Only Evacuate applies
// to partitions that an operator has placed.
type Goal int

const (
	// Evacuate: no replica on a broker that drains, is lost or is not registered. A cordoned broker
	// keeps its replicas, and no goal gives it one.
	Evacuate Goal = iota + 1
	// Racks: the replicas of a partition are in as many racks as possible.
	Racks
	// Disks: no disk is more than 80 % full after the plan, nor more than 95 % on the way. Moves in
	// progress count, too.
	Disks
	// TopicSpread: each broker has its share of a topic's replicas.
	TopicSpread
	// ReplicaSpread: each broker has as many replicas as the others, within 10 %.
	ReplicaSpread
	// DiskSpread: no disk is fuller than another by more than 20 % of its capacity.
	DiskSpread
	// LeaderSpread: each broker is the preferred leader of its share of each topic's partitions,
	// and of as many partitions as the others, within 10 %. The order of replicas changes, no data
	// moves.
	LeaderSpread
	// ReplicationFactor: each partition of a topic has the requested number of replicas. Only
	// [Resize] has this goal.
	ReplicationFactor
	// Requested: an operator has chosen the replicas. Only [Assign] has this goal.
	Requested
)

var goalNames = map[Goal]string{Evacuate: "evacuate", Racks: "racks", Disks: "disks", TopicSpread: "topic spread",
	ReplicaSpread: "replica spread", DiskSpread: "disk spread", LeaderSpread: "leader spread", ReplicationFactor: "replication factor", Requested: "requested"}

func (g Goal) String() string {
	if name, ok := goalNames[g]; ok {
		return name
	}
	return fmt.Sprintf("goal %d", int(g))
}

// Bounds of disks, in percent of their capacity, and of spread.
const (
	diskTargetPercent = 80
	diskMaxPercent    = 95
	// Replicas move off a disk above diskTargetPercent until it is down to diskSettledPercent, and
	// fill other disks only up to that level. The gap keeps normal growth from causing new moves at
	// once.
	diskSettledPercent = 75
	// Disks that differ by more than diskSpreadPercent are evened out until they differ by at most
	// diskEvenPercent.
	diskSpreadPercent = 20
	diskEvenPercent   = 10
	// An uneven spread is corrected once a broker is more than spreadPercent off the mean, and two
	// brokers differ by more than spreadMin. It is then corrected down to settledPercent; see
	// evening.
	spreadPercent  = 10
	spreadMin      = 2
	settledPercent = 3
)

// Cluster holds the inputs of a plan.
type Cluster struct {
	Image *metadata.Image
	// Sizes are the sizes of partitions in bytes; 0 if unknown. Replicas holds the sizes of
	// individual replicas.
	Sizes    map[kafka.TopicPartition]int64
	Replicas map[kafka.BrokerID]map[kafka.TopicPartition]int64
	// Disks holds the disks that the brokers reported. A missing disk counts as unlimited.
	Disks map[kafka.BrokerID]Disk
	// Lost are the brokers that are still registered, but have been down for so long that their
	// replicas are replaced.
	Lost map[kafka.BrokerID]bool
}

// Disk is the file system of a broker's data directory, in bytes.
type Disk struct{ Capacity, Used int64 }

// Plan is a list of moves, in the order in which they should start.
type Plan struct {
	// Offset is the offset of the metadata image that the plan was computed from.
	Offset  metadata.Offset
	Moves   []Move
	Unmet   []Unmet
	Brokers []Load // sorted by ID
}

// Move changes the replicas of one partition.
type Move struct {
	Partition kafka.TopicPartition
	Topic     string
	From, To  []kafka.BrokerID // in order of preference
	Bytes     int64            // the number of bytes to copy
	Goal      Goal             // the first goal that the move serves
	Repair    bool             // the move replaces a replica on a lost or unregistered broker
}

// Unmet is a hard goal that the plan does not meet for a partition.
type Unmet struct {
	Topic     string
	Partition int32
	Goal      Goal
	Broker    kafka.BrokerID // the broker with the replica or the disk; kafka.NoLeader if there are several
	Reason    string
	// WaitsFor lists the brokers whose recovery would solve the problem, because they could take
	// the replica or have its records. If it is empty, an operator has to change the cluster.
	WaitsFor []kafka.BrokerID
}

// Load is a broker's load before and after the plan.
type Load struct {
	ID                         kafka.BrokerID
	ReplicasBefore, Replicas   int
	PreferredBefore, Preferred int   // number of partitions that have the broker as their preferred leader
	DiskBefore, Disk, DiskPeak int64 // bytes used; the peak is before any source has deleted its replica
	DiskCapacity               int64 // 0 if unknown
	Leaves                     bool  // the broker drains, is lost or is not registered
	// Vacated is how many more replicas operators have moved off the broker than onto it. While
	// Vacated is positive, the broker gets no replicas for an even spread.
	Vacated int
}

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
	if best == nil { // as for a new topic, fall back to a broker that an operator has emptied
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
	placed := part.topic.Partitions.At(part.index).Placed() // a partition that an operator placed keeps its preferred leader
	for i, id := range slices.Backward(part.to) {           // consider the preferred leader last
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
