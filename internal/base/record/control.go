package record

import (
	"encoding/binary"
	"hash/fnv"

	"chronik/internal/base/kafka"
)

// ControlType is the type in the key of a control record.
type ControlType int16

// Control records that end a transaction (KIP-98). Other types are ignored.
const (
	ControlAbort  ControlType = 0
	ControlCommit ControlType = 1
)

// EndTransaction is the marker that ends a producer's transaction in a partition.
type EndTransaction struct {
	Type             ControlType
	CoordinatorEpoch int32
	// Decision identifies the committed transaction, or is zero. It is stored after Kafka's fields
	// in the record's value, where clients ignore it.
	Decision Decision
}

// AppendEndTransaction appends a control batch with the marker to dst, as transaction coordinators
// write it.
func AppendEndTransaction(dst []byte, id kafka.ProducerID, epoch kafka.ProducerEpoch, m EndTransaction, millis int64) []byte {
	b := NewBuilder()
	b.ProducerID, b.ProducerEpoch = id, epoch
	b.Transactional, b.Control = true, true
	var key [4]byte
	binary.BigEndian.PutUint16(key[2:], uint16(m.Type))
	var value [6 + decisionSize]byte
	binary.BigEndian.PutUint32(value[2:], uint32(m.CoordinatorEpoch))
	b.Add(millis, key[:], m.Decision.AppendTo(value[:6]))
	dst, _ = b.AppendTo(dst, nil)
	return dst
}

// ReadEndTransaction returns the marker in a control batch. ok is false if the batch ends no
// transaction: it is empty or of another type. The error is INVALID_RECORD for a malformed batch.
func (c *Codecs) ReadEndTransaction(b Batch) (m EndTransaction, millis int64, ok bool, err error) {
	for r, err := range c.Records(b, 1<<16) {
		if err != nil {
			return m, 0, false, err
		}
		if len(r.Key) < 4 {
			return m, 0, false, kafka.ErrInvalidRecord.With("control record key has %d bytes, want at least 4", len(r.Key))
		}
		if v := int16(binary.BigEndian.Uint16(r.Key)); v < 0 {
			return m, 0, false, kafka.ErrInvalidRecord.With("unknown version %d of a control record key", v)
		}
		m.Type = ControlType(binary.BigEndian.Uint16(r.Key[2:]))
		if m.Type != ControlAbort && m.Type != ControlCommit {
			return m, 0, false, nil
		}
		if len(r.Value) < 6 {
			return m, 0, false, kafka.ErrInvalidRecord.With("end-transaction marker has %d bytes, want at least 6", len(r.Value))
		}
		if v := int16(binary.BigEndian.Uint16(r.Value)); v < 0 {
			return m, 0, false, kafka.ErrInvalidRecord.With("unknown version %d of an end-transaction marker", v)
		}
		m.CoordinatorEpoch = int32(binary.BigEndian.Uint32(r.Value[2:]))
		m.Decision = ReadDecision(r.Value[6:])
		return m, r.Timestamp, true, nil
	}
	return m, 0, false, nil
}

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
