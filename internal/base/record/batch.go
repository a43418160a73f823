package record

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
)

// Sizes and limits of the format, in bytes.
const (
	// LogOverhead is the size of the fields that a batch's length field does not count: base offset
	// and length.
	LogOverhead = 12
	// HeaderSize is the size of the smallest batch: a header without records.
	HeaderSize = 61
)

// Positions of the header fields.
const (
	offBaseOffset      = 0
	offLength          = 8
	offLeaderEpoch     = 12
	offMagic           = 16
	offCRC             = 17
	offAttributes      = 21
	offLastOffsetDelta = 23
	offBaseTimestamp   = 27
	offMaxTimestamp    = 35
	offProducerID      = 43
	offProducerEpoch   = 51
	offBaseSequence    = 53
	offCount           = 57
)

const (
	attrCompression   = 0x07
	attrTimestampType = 0x08
	attrTransactional = 0x10
	attrControl       = 0x20
	attrDeleteHorizon = 0x40
)

// Values that stand for "none".
const (
	NoTimestamp     int64               = -1
	NoSequence      int32               = -1
	NoProducerEpoch kafka.ProducerEpoch = -1
)

// TimestampType says whether a batch's timestamps were set by the producer or by the leader
// (message.timestamp.type).
type TimestampType uint8

const (
	CreateTime    TimestampType = 0
	LogAppendTime TimestampType = 1
)

// Batch is a record batch in the caller's buffer, at least [HeaderSize] bytes. The accessors read
// it in place.
type Batch []byte

func (b Batch) BaseOffset() kafka.Offset {
	return kafka.Offset(binary.BigEndian.Uint64(b[offBaseOffset:]))
}

// Size returns the size of the whole batch in bytes, according to its length field.
func (b Batch) Size() int { return LogOverhead + int(int32(binary.BigEndian.Uint32(b[offLength:]))) }

func (b Batch) LeaderEpoch() kafka.LeaderEpoch {
	return kafka.LeaderEpoch(binary.BigEndian.Uint32(b[offLeaderEpoch:]))
}
func (b Batch) Magic() int8            { return int8(b[offMagic]) }
func (b Batch) CRC() uint32            { return binary.BigEndian.Uint32(b[offCRC:]) }
func (b Batch) Attributes() int16      { return int16(binary.BigEndian.Uint16(b[offAttributes:])) }
func (b Batch) LastOffsetDelta() int32 { return int32(binary.BigEndian.Uint32(b[offLastOffsetDelta:])) }

// LastOffset returns the offset of the last record, which compaction may have removed.
func (b Batch) LastOffset() kafka.Offset { return b.BaseOffset() + kafka.Offset(b.LastOffsetDelta()) }

// NextOffset returns the offset after the batch.
func (b Batch) NextOffset() kafka.Offset { return b.LastOffset() + 1 }

// BaseTimestamp and MaxTimestamp are milliseconds since 1970.
func (b Batch) BaseTimestamp() int64 { return int64(binary.BigEndian.Uint64(b[offBaseTimestamp:])) }
func (b Batch) MaxTimestamp() int64  { return int64(binary.BigEndian.Uint64(b[offMaxTimestamp:])) }

func (b Batch) ProducerID() kafka.ProducerID {
	return kafka.ProducerID(binary.BigEndian.Uint64(b[offProducerID:]))
}

func (b Batch) ProducerEpoch() kafka.ProducerEpoch {
	return kafka.ProducerEpoch(binary.BigEndian.Uint16(b[offProducerEpoch:]))
}
func (b Batch) BaseSequence() int32 { return int32(binary.BigEndian.Uint32(b[offBaseSequence:])) }

// LastSequence returns the sequence number of the last record, which wraps from 2^31-1 to 0;
// NoSequence if the batch has none.
func (b Batch) LastSequence() int32 {
	if b.BaseSequence() == NoSequence {
		return NoSequence
	}
	return AddSequence(b.BaseSequence(), b.LastOffsetDelta())
}

// Count returns the number of records according to the header.
func (b Batch) Count() int32 { return int32(binary.BigEndian.Uint32(b[offCount:])) }

func (b Batch) Codec() Codec { return Codec(b[offAttributes+1] & attrCompression) }

func (b Batch) TimestampType() TimestampType {
	if b[offAttributes+1]&attrTimestampType != 0 {
		return LogAppendTime
	}
	return CreateTime
}
func (b Batch) Transactional() bool { return b[offAttributes+1]&attrTransactional != 0 }
func (b Batch) Control() bool       { return b[offAttributes+1]&attrControl != 0 }
func (b Batch) HasProducerID() bool { return b.ProducerID() != kafka.NoProducerID }

// Records returns the bytes after the header: the records, compressed or not.
func (b Batch) Records() []byte { return b[HeaderSize:b.Size()] }

// ComputeCRC returns the CRC-32C of everything from the attributes on.
func (b Batch) ComputeCRC() uint32 { return crc32c.Sum(b[offAttributes:b.Size()]) }

// VerifyCRC reports whether the stored CRC matches. The CRC does not cover base offset and leader
// epoch.
func (b Batch) VerifyCRC() bool { return b.CRC() == b.ComputeCRC() }

// SetBaseOffset and SetLeaderEpoch patch fields outside the CRC.
func (b Batch) SetBaseOffset(o kafka.Offset) {
	binary.BigEndian.PutUint64(b[offBaseOffset:], uint64(o))
}
func (b Batch) SetLeaderEpoch(e kafka.LeaderEpoch) {
	binary.BigEndian.PutUint32(b[offLeaderEpoch:], uint32(e))
}

// SetMaxTimestamp stores the timestamp type and the largest timestamp, and updates the CRC if
// either changed. With LogAppendTime the value applies to every record.
func (b Batch) SetMaxTimestamp(t TimestampType, millis int64) {
	if b.TimestampType() == t && b.MaxTimestamp() == millis {
		return
	}
	b[offAttributes+1] &^= attrTimestampType
	if t == LogAppendTime {
		b[offAttributes+1] |= attrTimestampType
	}
	binary.BigEndian.PutUint64(b[offMaxTimestamp:], uint64(millis))
	b.renewCRC()
}

// ClearProducer removes the batch's producer ID, epoch and sequence number, and its transactional
// flag.
func (b Batch) ClearProducer() {
	b[offAttributes+1] &^= attrTransactional
	for i := offProducerID; i < offCount; i++ { // the ID, the epoch and the sequence become -1
		b[i] = 0xff
	}
	b.renewCRC()
}

func (b Batch) renewCRC() { binary.BigEndian.PutUint32(b[offCRC:], b.ComputeCRC()) }

// AddSequence and SubSequence add and subtract modulo 2^31, the range of sequence numbers.
func AddSequence(s, n int32) int32 {
	if s > math.MaxInt32-n {
		return n - (math.MaxInt32 - s) - 1
	}
	return s + n
}

func SubSequence(s, n int32) int32 {
	if s < n {
		return math.MaxInt32 - (n - s) + 1
	}
	return s - n
}

// ErrPartial is returned by Next if the buffer ends inside a batch.
var ErrPartial = fmt.Errorf("the buffer ends inside a record batch")

// Next splits the first batch from buf after checking only its length and magic. It returns nil,
// nil, nil at the end of buf, ErrPartial if buf ends inside the batch, and CORRUPT_MESSAGE if there
// is no batch.
func Next(buf []byte) (b Batch, rest []byte, err error) {
	if len(buf) == 0 {
		return nil, nil, nil
	}
	if len(buf) < LogOverhead {
		return nil, buf, ErrPartial
	}
	size := int64(LogOverhead) + int64(int32(binary.BigEndian.Uint32(buf[offLength:])))
	if size < HeaderSize {
		if len(buf) > offMagic && int8(buf[offMagic]) >= 0 && buf[offMagic] < 2 && size >= 26 {
			return nil, buf, errOldMagic(int8(buf[offMagic]))
		}
		return nil, buf, kafka.ErrCorruptMessage.With("record batch length %d is less than the header size %d", size, HeaderSize)
	}
	if len(buf) > offMagic && buf[offMagic] != 2 {
		if m := int8(buf[offMagic]); m == 0 || m == 1 {
			return nil, buf, errOldMagic(m)
		}
		return nil, buf, kafka.ErrCorruptMessage.With("unknown record batch magic %d", int8(buf[offMagic]))
	}
	if size > int64(len(buf)) {
		return nil, buf, ErrPartial
	}
	return Batch(buf[:size:size]), buf[size:], nil
}

func errOldMagic(m int8) error {
	return kafka.ErrInvalidRecord.With("message format with magic %d is not supported (KIP-896): upgrade the client", m)
}

// setLength stores the size of the slice in the header.
func (b Batch) setLength() {
	binary.BigEndian.PutUint32(b[offLength:], uint32(len(b)-LogOverhead))
}

// cut truncates the records field to its first n bytes.
func (b Batch) cut(n int) Batch {
	if HeaderSize+n == len(b) {
		return b
	}
	b = b[:HeaderSize+n]
	b.setLength()
	b.renewCRC()
	return b
}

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
	Cluster   uint64            `json:"cluster,string"` // hash of the cluster ID; see ClusterSum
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
