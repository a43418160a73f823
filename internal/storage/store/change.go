package store

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// StartEpoch starts a leader epoch at the log end and returns once the epoch is durable. The
// current epoch may be started again; an older epoch fails with log.ErrNotAtEnd.
func (p *Partition) StartEpoch(ctx context.Context, epoch kafka.LeaderEpoch) error {
	lsn, err := p.submitEpoch(epoch)
	if err != nil {
		return err
	}
	return p.s.wal.WaitAfter(ctx, &p.stream, lsn) // wait only for this partition: producers wait, and others' bulk data may take long
}

func (p *Partition) submitEpoch(epoch kafka.LeaderEpoch) (wal.LSN, error) {
	p.lockAppend()
	defer p.unlockAppend()
	if err := p.usable(); err != nil {
		return 0, err
	}
	if err := p.EndUnknown(); err != nil {
		return 0, storageError(err)
	}
	last := p.Epoch().Epoch
	if epoch < max(last, p.fence) {
		return 0, fmt.Errorf("start leader epoch %d of %s, the current one is %d: %w", epoch, p.name(), max(last, p.fence), log.ErrNotAtEnd)
	}
	p.assume(roleLeading, epoch)
	p.s.reclaim.Retention.Leads(p.reclaimable())
	end := p.LogEnd()
	if epoch > last {
		if err := p.noteEpoch(epoch, end); err != nil {
			return 0, err
		}
	}
	// A known epoch is logged again, because an earlier attempt may not be durable.
	op := operation{kind: opEpoch, id: p.id, generation: p.generation(), epoch: epoch, offset: end}
	if epoch == last {
		op.offset = p.Epoch().Offset
	}
	return p.s.submit(&op)
}

func (p *Partition) generation() uint64 {
	if l := p.log.Load(); l != nil {
		return l.Generation()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.pending != nil { // its state may be from before a truncation
		return p.mu.pending.generation
	}
	return p.mu.state.synced.Generation
}

// noteEpoch records the start of an epoch. It avoids opening the log, because thousands of
// partitions may start an epoch when a node starts.
func (p *Partition) noteEpoch(epoch kafka.LeaderEpoch, end kafka.Offset) error {
	p.opening.Take()
	defer p.opening.Free()
	if l := p.log.Load(); l != nil {
		return l.StartEpoch(epoch, end)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.state.epoch = kafka.EpochOffset{Epoch: epoch, Offset: end}
	return nil
}

// Truncate removes the records from an offset on, and returns once the truncation is durable. Later
// appends belong to a new generation of the log. If the offset is inside a batch, the whole batch
// is removed. Leader epochs that start at the new end or later are removed; if the log becomes
// empty, all epochs are.
func (p *Partition) Truncate(ctx context.Context, to kafka.Offset) error {
	return p.restructure(ctx, func(l *log.Log) error {
		if end := l.LogEnd(); to > end || to == end && l.Epoch().Offset < end && (end > l.LogStart() || len(l.Epochs()) == 0) {
			return nil
		}
		if _, err := p.syncLog(l); err != nil {
			return err
		}
		base, err := l.StateAt(to)
		if err != nil {
			return storageError(err)
		}
		if err := p.assertTruncates(l, to, base); err != nil {
			return storageError(err)
		}
		p.uncut = max(p.uncut, l.Epoch().Epoch+1)
		op := operation{kind: opTruncate, id: p.id, generation: base.Generation + 1, offset: base.EndOffset, base: base}
		cuts := op.offset < l.LogEnd()
		return p.logged(ctx, &op, func() error {
			end, err := l.TruncateTo(op.offset)
			if err == nil {
				p.logStart.Store(int64(l.LogStart())) // the start drops if the log was truncated below it
				p.ended(end)
				l.OnHighWatermark(min(end, kafka.Offset(p.highWatermark.Load()))) // the producer state may have been reloaded from an old snapshot
			}
			p.markDirty() // a clean stop has to sync the truncated files, because the next start trusts them
			if err != nil || !cuts {
				return err
			}
			// If the WAL is lost, nothing else keeps the old records from preceding later ones.
			return p.unlessDeleted(l.SyncData())
		})
	})
}

// Reset removes all records, and restarts the log, empty, at the offset and with the epochs and
// producers of another replica. It returns once the reset is durable. An invalid state fails with
// CORRUPT_MESSAGE and changes nothing.
func (p *Partition) Reset(ctx context.Context, b log.ResetState) error {
	if err := b.Check(); err != nil {
		return kafka.ErrCorruptMessage.With("cannot reset partition %s to offset %d: %v", p.name(), b.Offset, err)
	}
	return p.restructure(ctx, func(l *log.Log) error {
		op := operation{kind: opReset, id: p.id, generation: l.Generation() + 1, offset: b.Offset, reset: b}
		return p.logged(ctx, &op, func() error {
			if err := l.Reset(b.Offset); err != nil {
				return err
			}
			p.logStart.Store(int64(b.Offset))
			p.ended(b.Offset)
			if len(b.Epochs) == 0 && len(b.Producers) == 0 {
				return nil
			}
			err := l.Begin(b)
			p.expireProducers()
			p.markDirty() // a later checkpoint has to sync the new state
			return err
		})
	})
}

// ended sets the log end after a truncation or reset.
func (p *Partition) ended(end kafka.Offset) {
	p.logEnd.Store(int64(end))
	p.durable.Store(int64(end))
	p.inWAL.Store(int64(end))
}

// restructure calls do on the open log, while appends and other changes are excluded.
func (p *Partition) restructure(ctx context.Context, do func(*log.Log) error) error {
	defer p.endKeptLoan()
	if err := p.lockChange(ctx); err != nil {
		return err
	}
	defer p.unlockChange()
	p.lockAppend()
	defer p.unlockAppend()
	if err := p.usable(); err != nil {
		return err
	}
	l, err := p.opened()
	if err != nil {
		return storageError(err)
	}
	return do(l)
}

// logged makes an operation durable and then applies it. If a checkpoint is written meanwhile, its
// replay starts before the operation. A submitted operation must be applied, so ctx is ignored from
// then on.
func (p *Partition) logged(ctx context.Context, op *operation, apply func() error) error {
	p.beginChange()
	lsn, err := p.s.submit(op)
	if err != nil {
		p.endChange()
		return err
	}
	if err := p.s.wal.WaitDurable(context.WithoutCancel(ctx), lsn); err != nil {
		return storageError(err)
	}
	if err := apply(); err != nil {
		// The log and the WAL disagree now: only recovery can repair that.
		p.s.fail(fmt.Errorf("apply logged %s of partition %s: %w", opNames[op.kind], p.name(), err))
		return storageError(err)
	}
	p.assertChanged(lsn)
	// After an error, endChange is not called. So later checkpoints start their replay before the
	// change, and recovery applies it.
	p.endChange()
	return nil
}

// beginChange keeps the replay of later checkpoints from starting after a change that is about to
// be logged. It reads the next LSN under the mutex: otherwise a concurrent checkpoint could release
// the WAL beyond that LSN, and the following checkpoint would start at records that are gone.
func (p *Partition) beginChange() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.changeFrom = p.s.wal.Next()
}

func (p *Partition) endChange() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.changeFrom = 0
}

// applied returns the LSN below which all changes of the partition are applied, at most limit.
func (p *Partition) applied(limit wal.LSN) wal.LSN {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.changeFrom == 0 {
		return limit
	}
	return min(limit, p.mu.changeFrom)
}

// syncLog syncs the log. Errors are fatal, except if an index or snapshot could not be written for
// lack of space: no records are missing then, and the caller has changed nothing yet.
func (p *Partition) syncLog(l *log.Log) (log.Checkpoint, error) {
	c, err := l.Sync()
	if err != nil && vfs.Temporary(err) {
		return c, p.appendError(err)
	}
	if err != nil {
		p.s.fail(fmt.Errorf("sync partition %s: %w", p.name(), err))
		return c, storageError(err)
	}
	return c, nil
}

// opKind is the kind of a WAL operation; internal/storage/wal/format-wal.md lists their fields.
type opKind uint8

const (
	opAppend          opKind = 1 // an append; the batches are in the record, or stored by reference
	opTruncate        opKind = 2 // truncate to offset, in a new generation; operation.base is the synced state up to offset
	opEpoch           opKind = 3
	opLogStart        opKind = 4 // advance the log start; operation.base has the new start
	opReset           opKind = 5 // restart the log empty at offset, in a new generation
	opCreate          opKind = 6
	opDelete          opKind = 7
	opAppendCompacted opKind = 8 // an append of a compacted range, perhaps without batches
	// opAppendCompacted2 is how an opAppendCompacted is encoded if it has operation.compacted.
	opAppendCompacted2 opKind = 9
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

	// For an append: where the bytes were written, and what they contain.
	segment   kafka.Offset
	position  int64
	length    uint32
	crc       uint32
	first     kafka.Offset // for a compacted range, its start: the first batch may be above it
	end       kafka.Offset
	epochs    []kafka.EpochOffset // the epochs that start in a compacted range
	deletes   kafka.Offset        // for a compacted range, its CompactedRange.Deletes
	compacted kafka.Offset        // likewise, its CompactedRange.Compacted

	epoch  kafka.LeaderEpoch
	offset kafka.Offset   // for opEpoch, opTruncate and opReset
	base   log.Checkpoint // the synced state, for opTruncate and opLogStart

	reset log.ResetState // the log's new state, for opReset
}

// noOperation has no effect, because no partition has the zero ID.
var noOperation = operation{kind: opDelete}

func (o *operation) removesRecords() bool {
	return o.kind == opTruncate || o.kind == opLogStart || o.kind == opReset || o.kind == opDelete
}

const (
	opHeadSize   = 1 + 16 + 4
	opAppendSize = opHeadSize + 8 + 8 + 8 + 4 + 4 + 8 + 8
	opSizeMax    = opAppendSize + 64
)

// encode appends the operation to b, without the batches.
func (o *operation) encode(b []byte) []byte {
	kind := o.kind
	if o.compacted > 0 {
		kind = opAppendCompacted2
	}
	b = append(b, byte(kind))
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
		if kind == opAppendCompacted2 {
			b = binary.LittleEndian.AppendUint64(b, uint64(o.compacted))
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
	return &log.CompactedRange{From: o.first, Next: o.end, Epochs: o.epochs, Deletes: o.deletes, Compacted: o.compacted, Batches: batches}
}

// decodeOperation decodes a WAL record. For an append that is not by reference, batches points into
// r.Data.
func decodeOperation(r wal.Record) (o operation, batches []byte, err error) {
	c := cursor.LittleEndian(r.Data)
	kind := opKind(c.Uint8())
	o.kind, o.id = kind, c.TopicPartition()
	if kind == opAppendCompacted2 {
		o.kind = opAppendCompacted
	}
	switch o.kind {
	case opAppend, opAppendCompacted:
		o.generation = c.Uint64()
		o.segment, o.position = c.Offset(), c.Int64()
		o.length, o.crc = c.Uint32(), c.Uint32()
		o.first, o.end = c.Offset(), c.Offset()
		if o.kind == opAppendCompacted {
			o.deletes, o.epochs = c.Offset(), log.ReadEpochs(&c, math.MaxUint32)
		}
		if kind == opAppendCompacted2 {
			o.compacted = c.Offset()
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
	if op.removesRecords() {
		defer s.erasure.wanted.Store(true)
	}
	return s.submitEntry(&wal.Entry{Head: op.encode(make([]byte, 0, opSizeMax))})
}

func (s *Store) submitEntry(e *wal.Entry) (wal.LSN, error) {
	lsn, err := s.wal.Submit(e)
	if err != nil {
		return 0, kafka.ErrKafkaStorageError.With("write-ahead log: %v", err)
	}
	return lsn, nil
}
