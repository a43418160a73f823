package metadata

import (
	"cmp"
	"iter"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// Offset is a position in the metadata WAL: the Raft index of a record's entry.
type Offset int64

// Topic is a topic of an Image. It is immutable.
type Topic struct {
	Name         string
	ID           kafka.TopicID
	Internal     bool              // created by the brokers, such as __consumer_offsets
	Config       map[string]string // the topic's configuration overrides, by key
	ConfigOffset Offset            // the metadata offset of the last change of Config
	Partitions   Partitions
	ForkOf       kafka.TopicID // the topic from which this one was forked; zero if it is not a fork
	Shares       []Share       // topics whose objects hold this fork's records, in record order
	Continues    kafka.TopicID // see FirstID; zero unless the topic was created by an undo
	// FirstEpoch is the lowest leader epoch with which a partition begins, also one that is added
	// later. It is 0 unless a deleted topic had the name; see Image.EndedEpoch.
	FirstEpoch kafka.LeaderEpoch
	// InheritedPolicy says that nobody has chosen the topic's PolicyKey: an auto-creation took it
	// from the deleted topic of that name. Setting the key, even to the same value, ends that.
	InheritedPolicy bool
	// Deduplicated means that the topic, or the source of a fork, has had chronik.dedup.header. The
	// setting's traces outlast it: batches that lack records, and producers whose sequence numbers
	// are ahead of the logs.
	Deduplicated bool
}

// PolicyKey is the setting that turns compaction on.
const PolicyKey = "cleanup.policy"

// FirstID returns the ID that the topic had before any deletion was undone.
//
// IDs are never used twice, so an undo creates a topic with the old name and a new ID. What is
// stored outside of the topic and outlives its deletion, such as its table and its dead letters,
// therefore names it by its first ID. Topics with the same first ID are incarnations of one topic.
func (t *Topic) FirstID() kafka.TopicID { return cmp.Or(t.Continues, t.ID) }

// TopicPartition returns the ID of one of the topic's partitions.
func (t *Topic) TopicPartition(index int32) kafka.TopicPartition {
	return kafka.TopicPartition{Topic: t.ID, Partition: index}
}

// Partitions are a topic's partitions by index. Versions share structure, so that a change of one
// partition is cheap in a topic with thousands.
type Partitions struct{ v vector }

// PartitionsOf builds Partitions from a slice, in which partitions[i].Index must be i.
func PartitionsOf(partitions ...*Partition) Partitions { return Partitions{vectorOf(partitions)} }

// Len returns the number of partitions.
func (p Partitions) Len() int { return p.v.len() }

// At returns the partition with that index, nil if there is none.
func (p Partitions) At(index int32) *Partition {
	if index < 0 || int(index) >= p.v.len() {
		return nil
	}
	return p.v.at(int(index))
}

// All yields the partitions by index.
func (p Partitions) All() iter.Seq[*Partition] { return p.v.all() }

// Partition is a partition of a topic. It is immutable.
type Partition struct {
	Index          int32
	Replicas       []kafka.BrokerID // in order of preference
	ISR            []kafka.BrokerID // sorted
	ELR            []kafka.BrokerID // eligible leader replicas (KIP-966), sorted
	Leader         kafka.BrokerID   // kafka.NoLeader if there is none
	LeaderEpoch    kafka.LeaderEpoch
	PartitionEpoch kafka.PartitionEpoch
	Reassignment   *Reassignment // nil while the replicas do not move
	Tier           *Tier         // the part of the log in the bucket; nil if nothing was uploaded
	History        []Change      // the last changes, oldest first; for people, see Past
	// PlacedFrom is nil unless an operator has placed the replicas. It lists the replicas that the
	// partition would have without the operator's moves.
	PlacedFrom []kafka.BrokerID
	// LastKnownELR are the replicas that were in the ISR or the ELR when they crashed, sorted.
	// Those that had fsynced all that they acknowledged are in the ELR, too; see Trusted.
	LastKnownELR []kafka.BrokerID
	// Deleted is the last deletion of records, which a new leader repeats; see RecordDeletion.
	Deleted   kafka.EpochOffset
	Deletions Deletions // for people; empty below compat.DeletionCauses

	// loss is the last leader epoch whose election may have lost committed records, with the lowest
	// offset that any such election may have lost.
	loss     kafka.EpochOffset
	suspects *suspects // nil without such an election, or if they are not listed yet

	past *Past // nil until the first change with compat.StoredPast; see Past

	reports []LogReport
	leftISR []lastInSync // of the replicas that have left the ISR at compat.LogReports or above
	created Offset       // the metadata offset of the partition's creation; 0 without compat.CreationOffsets
}

// Created returns the offset of the partition's creation. known is false if the partition was
// created below level 12, and its history no longer reaches back that far.
func (p *Partition) Created() (at Offset, known bool) {
	if first := p.Creation(); first != nil {
		return first.Offset, true
	}
	return p.created, p.created != 0
}

// Creation returns the first change of the partition, nil if the history no longer contains that
// change.
func (p *Partition) Creation() *Change {
	if int(p.PartitionEpoch) != len(p.History)-1 {
		return nil
	}
	return &p.History[0]
}

// Change is one entry of a partition's history.
type Change struct {
	*Cause
	Leader      kafka.BrokerID
	LeaderEpoch kafka.LeaderEpoch
	ISR         []kafka.BrokerID
}

// Cause is the entry that changed a partition. Partitions that the entry changed for the same
// reason share one Cause.
type Cause struct {
	Offset Offset
	Time   time.Time
	Reason string // human-readable
}

// Broker is a registered broker. It is immutable.
type Broker struct {
	ID          kafka.BrokerID
	Epoch       kafka.BrokerEpoch
	Incarnation [16]byte // random for each process
	Directory   [16]byte // the random ID of its data directory
	Rack        string
	Endpoints   []Endpoint
	// ClusterAddress is the host:port of the port for other nodes; empty on a single node.
	ClusterAddress string
	// Release is the release that the process runs; the zero value below level 1, where the
	// metadata do not contain releases.
	Release compat.Release
	Fenced  bool
	// InControlledShutdown means that the broker leads only partitions that no other broker can
	// lead, and enters no ISR.
	InControlledShutdown bool
	// Demoted means that the broker runs, but cannot do a leader's work. Until it recovers, it is
	// restricted as in a controlled shutdown. Fault says why. Records store it as "slow".
	Demoted bool
	Fault   Fault
	// AbsentAt is the offset at which the controller noted that the fenced broker had been silent
	// for a while; otherwise 0. See Image.AwaitedReports.
	AbsentAt Offset

	joined Offset // see Joined
	// Time, offset and reason of the last change of the broker's state or registration; see
	// compat.CrashLoops for an exception.
	Since       time.Time
	StateOffset Offset
	Reason      string
}

// Joined returns the offset of the broker's first registration. Below compat.JoinOffsets, only the
// last one is known.
func (b *Broker) Joined() Offset { return cmp.Or(b.joined, Offset(b.Epoch)) }

// DiskFull reports whether the broker runs, and is demoted for a nearly full disk. b may be nil.
func (b *Broker) DiskFull() bool {
	return b != nil && !b.Fenced && b.Demoted && b.Fault == FaultDiskFull
}

// SameState reports whether both brokers are in the same state: fenced, shutting down, demoted.
func (b *Broker) SameState(other *Broker) bool {
	return b.Fenced == other.Fenced && b.InControlledShutdown == other.InControlledShutdown && b.Demoted == other.Demoted && b.Fault == other.Fault
}

// Voter is a voter of the controller's quorum.
type Voter struct {
	ID        kafka.BrokerID
	Directory [16]byte // the random ID of its data directory
	Address   string   // host:port for other nodes, as of when it became a voter
}

// Endpoint is an address for clients. If Host is empty, clients get the address that they connected
// to.
type Endpoint struct {
	Listener string
	Host     string
	Port     int32
	TLS      bool
}
