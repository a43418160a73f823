package survivors

import (
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// Report says what a recovery keeps and what it may lose. It is the output of
// `chronik recover --json`.
type Report struct {
	State     State            `json:"state"`
	Cluster   string           `json:"cluster"`
	Survivors []kafka.BrokerID `json:"survivors"`
	Lost      []LostNode       `json:"lost,omitempty"`
	// Metadata names the node or the backup whose metadata continue.
	Metadata   string       `json:"metadata,omitempty"`
	Level      compat.Level `json:"level,omitempty"`
	Partitions []Partition  `json:"partitions,omitempty"`
	// BackupOffsets are the offsets of groups that the bucket has, and the survivors may lack.
	BackupOffsets []GroupOffset `json:"backup_offsets,omitempty"`
	Notes         []string      `json:"notes,omitempty"`
}

// State says how far a recovery has come.
type State string

// The states of a report.
const (
	Planned   State = "planned"
	Recovered State = "recovered"
	Unchanged State = "unchanged" // an earlier run has recovered these nodes
)

// LostNode is a node that the recovery gives up.
type LostNode struct {
	Node    kafka.BrokerID `json:"node"`
	Address string         `json:"address"`
	Error   string         `json:"error"` // of the attempt to reach it
}

// GroupOffset is the committed offset of a group, or the start offset of a share group.
type GroupOffset struct {
	Group     string       `json:"group"`
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
}

// Partition is what becomes of a partition.
type Partition struct {
	Topic     string         `json:"topic"`
	Partition int32          `json:"partition"`
	Internal  bool           `json:"internal"`
	Leader    kafka.BrokerID `json:"leader"`
	Replica   Replica        `json:"replica"`
	// End is the offset at which the partition continues. Records from there on are lost.
	End kafka.Offset `json:"end"`
	// Reached is the highest end offset that the partition is known to have had, at least End.
	Reached kafka.Offset `json:"reached"`
	// BackupEnd is the offset up to which a restore from the bucket would have the partition.
	BackupEnd        kafka.Offset `json:"backup_end"`
	Damaged          bool         `json:"damaged"`
	OpenTransactions bool         `json:"open_transactions"`
}

// Replica describes the best surviving replica of a partition.
type Replica string

// The kinds of replicas.
const (
	// InSync has all records that were acknowledged with acks=all, unless the lost nodes went on
	// without the survivors.
	InSync Replica = "in sync"
	// Unsynced was in sync, but its node crashed, and the topic does not have sync=commit.
	Unsynced Replica = "unsynced"
	Behind   Replica = "behind"
	Missing  Replica = "none"
)

// Whole reports whether nothing suggests that the partition loses records.
func (p Partition) Whole() bool { return p.Replica == InSync && !p.Damaged }
