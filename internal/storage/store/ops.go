package store

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// opKind is the kind of a WAL operation; docs/internals/format/wal.md lists their fields.
type opKind uint8

const (
	opAppend          opKind = 1 // batches, in the record or by reference
	opTruncate        opKind = 2 // truncate to offset, in a new generation; base is the synced state up to offset
	opEpoch           opKind = 3
	opLogStart        opKind = 4 // base is the synced state with the new log start
	opReset           opKind = 5 // continue empty at offset, in a new generation
	opCreate          opKind = 6
	opDelete          opKind = 7
	opAppendCompacted opKind = 8 // an append of a compacted range, perhaps without batches
)

var opNames = map[opKind]string{
	opAppend: "append", opTruncate: "truncate", opEpoch: "start-epoch", opLogStart: "set-log-start", opReset: "reset",
	opCreate: "create", opDelete: "delete", opAppendCompacted: "append-compacted",
}

// operation is one WAL record of the store.
type operation struct {
	kind opKind
	id   kafka.TopicPartition
	// For an append or a new epoch, the log's current generation. For a truncation or reset, the
	// generation after it.
	generation uint64

	// Append: position and content of the bytes.
	segment  kafka.Offset
	position int64
	length   uint32
	crc      uint32
	first    kafka.Offset // for a compacted range, its start: the first batch may be above it
	end      kafka.Offset
	epochs   []kafka.EpochOffset // the epochs that start in a compacted range
	deletes  kafka.Offset        // of a compacted range

	epoch  kafka.LeaderEpoch
	offset kafka.Offset   // of epoch, truncate, reset
	base   log.Checkpoint // of truncate and log start

	reset log.ResetState // of a reset
}

const (
	opHeadSize   = 1 + 16 + 4
	opAppendSize = opHeadSize + 8 + 8 + 8 + 4 + 4 + 8 + 8
	opSizeMax    = opAppendSize + 64
)

// encode appends the operation to b, without the batches.
func (o *operation) encode(b []byte) []byte {
	b = append(b, byte(o.kind))
	b = append(b, o.id.Topic[:]...)
	b = binary.LittleEndian.AppendUint32(b, uint32(o.id.Partition))
	switch o.kind {
	case opAppend, opAppendCompacted:
		b = binary.LittleEndian.AppendUint64(b, o.generation)
		b = binary.LittleEndian.AppendUint64(b, uint64(o.segment))
		b = binary.LittleEndian.AppendUint64(b, uint64(o.position))
		b = binary.LittleEndian.AppendUint32(b, o.length)
		b = binary.LittleEndian.AppendUint32(b, o.crc)
		b = binary.LittleEndian.AppendUint64(b, uint64(o.first))
		b = binary.LittleEndian.AppendUint64(b, uint64(o.end))
		if o.kind == opAppendCompacted {
			b = binary.LittleEndian.AppendUint64(b, uint64(o.deletes))
			b = log.AppendEpochs(b, o.epochs)
		}
	case opTruncate:
		b = binary.LittleEndian.AppendUint64(b, o.generation)
		b = binary.LittleEndian.AppendUint64(b, uint64(o.offset))
		b = appendState(b, o.base)
	case opEpoch:
		b = binary.LittleEndian.AppendUint64(b, o.generation)
		b = binary.LittleEndian.AppendUint32(b, uint32(o.epoch))
		b = binary.LittleEndian.AppendUint64(b, uint64(o.offset))
	case opLogStart:
		b = appendState(b, o.base)
	case opReset:
		b = binary.LittleEndian.AppendUint64(b, o.generation)
		b = binary.LittleEndian.AppendUint64(b, uint64(o.offset))
		b = appendReset(b, &o.reset)
	}
	return b
}

// appendReset appends the epochs and producers of a reset. If there are none it appends nothing,
// which matches the original format of the record.
func appendReset(b []byte, g *log.ResetState) []byte {
	if len(g.Epochs) == 0 && len(g.Producers) == 0 {
		return b
	}
	return append(log.AppendEpochs(b, g.Epochs), g.Producers...)
}

func readReset(c *cursor.Cursor, offset kafka.Offset) log.ResetState {
	g := log.ResetState{Offset: offset}
	if c.Len() > 0 {
		g.Epochs, g.Producers = log.ReadEpochs(c, math.MaxUint32), slices.Clone(c.Rest())
		c.Require(g.Check() == nil)
	}
	return g
}

// compactedRange returns the range of an opAppendCompacted, with batches unless they are stored by
// reference.
func (o *operation) compactedRange(batches []byte) *log.CompactedRange {
	return &log.CompactedRange{From: o.first, Next: o.end, Epochs: o.epochs, Deletes: o.deletes, Batches: batches}
}

// decodeOperation decodes a WAL record. For an append that is not by reference, batches points into
// r.Data.
func decodeOperation(r wal.Record) (o operation, batches []byte, err error) {
	c := cursor.LittleEndian(r.Data)
	o.kind, o.id = opKind(c.Uint8()), c.TopicPartition()
	switch o.kind {
	case opAppend, opAppendCompacted:
		o.generation = c.Uint64()
		o.segment, o.position = c.Offset(), c.Int64()
		o.length, o.crc = c.Uint32(), c.Uint32()
		o.first, o.end = c.Offset(), c.Offset()
		if o.kind == opAppendCompacted {
			o.deletes, o.epochs = c.Offset(), log.ReadEpochs(&c, math.MaxUint32)
		}
		if !r.ByReference {
			batches = c.Bytes(int(o.length))
		}
		c.Require(o.first < o.end && o.segment >= 0 && o.position >= 0 && o.segment <= o.end)
		// The segment may start after a gap at the start of a compacted range.
		c.Require(o.segment <= o.first || o.kind == opAppendCompacted)
	case opTruncate:
		o.generation, o.offset, o.base = c.Uint64(), c.Offset(), readState(&c)
	case opEpoch:
		o.generation, o.epoch, o.offset = c.Uint64(), c.LeaderEpoch(), c.Offset()
	case opLogStart:
		o.base = readState(&c)
	case opReset:
		o.generation, o.offset = c.Uint64(), c.Offset()
		o.reset = readReset(&c, o.offset)
	case opCreate, opDelete:
	default:
		c.Fail(cursor.ErrInvalid)
	}
	if c.Done() != nil {
		return operation{}, nil, fmt.Errorf("WAL record %d is not a known operation (kind %d, %d bytes)", r.LSN, o.kind, len(r.Data))
	}
	return o, batches, nil
}

const stateSize = 5 * 8

func appendState(b []byte, c log.Checkpoint) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(c.Segment))
	b = binary.LittleEndian.AppendUint64(b, uint64(c.Position))
	b = binary.LittleEndian.AppendUint64(b, uint64(c.EndOffset))
	b = binary.LittleEndian.AppendUint64(b, uint64(c.LogStart))
	return binary.LittleEndian.AppendUint64(b, c.Generation)
}

func readState(c *cursor.Cursor) log.Checkpoint {
	s := log.Checkpoint{
		Segment: c.Offset(), Position: c.Int64(), EndOffset: c.Offset(), LogStart: c.Offset(), Generation: c.Uint64(),
	}
	c.Require(s.Segment >= 0 && s.Position >= 0 && s.EndOffset >= s.Segment && s.LogStart >= 0)
	return s
}

// submit submits an operation other than an append to the WAL.
func (s *Store) submit(op *operation) (wal.LSN, error) {
	return s.submitEntry(&wal.Entry{Head: op.encode(make([]byte, 0, opSizeMax))})
}

func (s *Store) submitEntry(e *wal.Entry) (wal.LSN, error) {
	lsn, err := s.wal.Submit(e)
	if err != nil {
		return 0, kafka.ErrKafkaStorageError.With("write-ahead log: %v", err)
	}
	return lsn, nil
}
