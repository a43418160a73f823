package record

import (
	"encoding/binary"
	"hash/fnv"

	"chronik/internal/base/kafka"
)

// Decision identifies a committed transaction by the position of its PrepareCommit record in
// __transaction_state. Producer ID and epoch are not enough: librdkafka, and all clients before
// KIP-890, use one epoch for all their transactions. The zero value identifies no transaction.
type Decision struct {
	Cluster   uint64            `json:"cluster,string"` // see ClusterSum
	Partition int32             `json:"partition"`
	Epoch     kafka.LeaderEpoch `json:"epoch"`
	Offset    kafka.Offset      `json:"offset"`
}

const decisionSize = 24

// ClusterSum returns the hash of a cluster ID for Decision.Cluster; never 0. It is needed because a
// log can contain the markers of other clusters, after a restore or from a link.
func ClusterSum(id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(id))
	return h.Sum64() | 1
}

// IsZero reports whether d identifies no transaction.
func (d Decision) IsZero() bool { return d.Cluster == 0 }

// Before reports whether d precedes another position in the same partition of __transaction_state.
func (d Decision) Before(other Decision) bool {
	return d.Epoch < other.Epoch || d.Epoch == other.Epoch && d.Offset < other.Offset
}

// AppendTo appends the encoding of d; nothing for the zero value.
func (d Decision) AppendTo(b []byte) []byte {
	if d.IsZero() {
		return b
	}
	be := binary.BigEndian
	b = be.AppendUint32(be.AppendUint64(b, d.Cluster), uint32(d.Partition))
	return be.AppendUint64(be.AppendUint32(b, uint32(d.Epoch)), uint64(d.Offset))
}

// ReadDecision is the inverse of AppendTo. It returns the zero value for other bytes.
func ReadDecision(b []byte) Decision {
	if len(b) != decisionSize {
		return Decision{}
	}
	be := binary.BigEndian
	return Decision{be.Uint64(b), int32(be.Uint32(b[8:])), kafka.LeaderEpoch(be.Uint32(b[12:])), kafka.Offset(be.Uint64(b[16:]))}
}

// Decisions is a set of transactions. Element i is a position in partition i of
// __transaction_state; the set has all transactions that were decided before that position.
type Decisions []Decision

// Has reports whether a transaction is in the set.
func (s Decisions) Has(d Decision) bool {
	return d.Partition >= 0 && int(d.Partition) < len(s) && s[d.Partition].Cluster == d.Cluster && d.Before(s[d.Partition])
}
