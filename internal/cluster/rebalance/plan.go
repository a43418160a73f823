package rebalance

import (
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Goal is the purpose of a move. Goals are met in this order, and no goal undoes an earlier goal.
// The first four are hard: where such a goal cannot be met, the plan says so. Only Evacuate applies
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
	// Offset is the offset of the image that the plan was computed from.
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
	Bytes     int64            // to copy
	Goal      Goal             // the first goal that the move serves
	Repair    bool             // the move replaces a replica on a lost or unregistered broker
}

// Unmet is a hard goal that the plan does not meet for a partition.
type Unmet struct {
	Topic     string
	Partition int32
	Goal      Goal
	Broker    kafka.BrokerID // with the replica or the disk; kafka.NoLeader for several brokers
	Reason    string
	// WaitsFor lists the brokers whose recovery would solve the problem, because they could take
	// the replica or have its records. If it is empty, an operator has to change the cluster.
	WaitsFor []kafka.BrokerID
}

// Load is a broker's load before and after the plan.
type Load struct {
	ID                         kafka.BrokerID
	ReplicasBefore, Replicas   int
	PreferredBefore, Preferred int   // partitions whose preferred leader is the broker
	DiskBefore, Disk, DiskPeak int64 // bytes used; the peak is before any source has deleted its replica
	DiskCapacity               int64 // 0 if unknown
	Leaves                     bool  // the broker drains, is lost or is not registered
	// Vacated is how many more replicas operators have moved off the broker than onto it. While
	// Vacated is positive, the broker gets no replicas for an even spread.
	Vacated int
}
