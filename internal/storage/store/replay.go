package store

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// gather is the second pass over the WAL. It collects the records so that each partition's records
// can be applied together. Applying them in WAL order would open, sync and close ten thousand logs
// again and again.
func (r *recovery) gather(ctx context.Context, rec wal.Record) error {
	op, _, err := decodeOperation(rec)
	if err != nil {
		return err
	}
	pl := r.plans[op.id]
	if pl == nil || pl.deleted || rec.LSN < pl.created || !pl.needs(&op) {
		return nil
	}
	before := len(pl.records)
	pl.records.add(rec)
	if pl.pending {
		return nil // its records stay in memory
	}
	if r.gathered += int64(len(pl.records) - before); r.gathered > r.s.o.ReplayBytes {
		return r.applyLargest(ctx)
	}
	return nil
}

// needs reports whether an operation must be replayed, because the partition's synced state may not
// include it.
func (pl *plan) needs(op *operation) bool {
	if op.kind == opLogStart {
		return true // it changes nothing here, but a checkpoint may have to carry it to the next survey
	}
	if op.generation != pl.generation {
		return false // the operation is part of the synced state, or was truncated later
	}
	switch op.kind {
	case opAppend, opAppendCompacted:
		return op.end > pl.synced.EndOffset
	case opEpoch:
		return true
	case opTruncate:
		return pl.truncated()
	case opReset:
		return pl.synced.EndOffset == op.offset && (len(op.reset.Epochs) > 0 || len(op.reset.Producers) > 0)
	}
	return false
}

// applyLargest applies the records of the partitions that hold the most memory, until half of the
// memory is free.
func (r *recovery) applyLargest(ctx context.Context) error {
	var list []*plan
	for _, pl := range r.plans {
		if len(pl.records) > 0 && !pl.pending {
			list = append(list, pl)
		}
	}
	slices.SortFunc(list, func(a, b *plan) int {
		return cmp.Or(cmp.Compare(len(b.records), len(a.records)), a.p.id.Compare(b.p.id))
	})
	n := 0
	for ; r.gathered > r.s.o.ReplayBytes/2; n++ {
		r.gathered -= int64(len(list[n].records))
	}
	err := each(ctx, list[:n], r.alone(r.apply))
	for _, pl := range list[:n] {
		pl.records = nil // also those of a partition that has failed
	}
	return err
}

// apply applies the gathered records of a partition.
func (r *recovery) apply(pl *plan) error {
	err := pl.replay(r)
	pl.records = nil
	if err == nil && pl.rebased {
		_, err = r.open(pl)
	}
	if pl.log != nil {
		pl.log.DropReadAhead()
		pl.p.log.Store(pl.log)
	}
	return err
}

// replay applies the gathered records. It opens the log if necessary.
func (pl *plan) replay(r *recovery) error {
	return pl.records.each(func(rec wal.Record) error {
		op, batches, err := decodeOperation(rec)
		if err != nil {
			return err
		}
		return r.applyOperation(pl, rec, &op, batches)
	})
}

func (r *recovery) applyOperation(pl *plan, rec wal.Record, op *operation, batches []byte) (err error) {
	switch op.kind {
	case opAppend, opAppendCompacted:
		err = r.applyAppend(pl, rec, op, batches)
	case opEpoch:
		err = r.applyEpoch(pl, op)
	case opTruncate:
		err = r.applyTruncate(pl, op)
	case opReset:
		err = r.applyReset(pl, op)
	}
	if err != nil {
		return fmt.Errorf("replay WAL record %d (%s of partition %s): %w", rec.LSN, opNames[op.kind], op.id, err)
	}
	return nil
}

// each calls do for all plans, several at a time. After an error, it may skip some plans.
func each(ctx context.Context, list []*plan, do func(*plan) error) error {
	slices.SortFunc(list, func(a, b *plan) int { return a.p.id.Compare(b.p.id) })
	work := make(chan *plan)
	errs := make([]error, min(recoveryParallel, len(list)))
	var wait sync.WaitGroup
	for i := range errs {
		wait.Go(func() {
			for pl := range work {
				if errs[i] == nil {
					errs[i] = do(pl)
				}
			}
		})
	}
	for _, pl := range list {
		if ctx.Err() != nil {
			break
		}
		work <- pl
	}
	close(work)
	wait.Wait()
	return errors.Join(append(errs, ctx.Err())...)
}

func (r *recovery) open(pl *plan) (*log.Log, error) {
	if pl.log != nil {
		return pl.log, nil
	}
	l, err := pl.p.openLog(&pl.partitionState, !pl.referenced && !pl.careful)
	if err != nil {
		if l != nil {
			_ = l.Close() // it has written nothing
		}
		return nil, err
	}
	pl.log = l
	return l, nil
}

func (r *recovery) applyAppend(pl *plan, rec wal.Record, op *operation, batches []byte) error {
	if pl.ended {
		return nil
	}
	l, err := r.open(pl)
	if err != nil {
		return err
	}
	if op.end <= l.LogEnd() {
		return nil
	}
	var mismatch *log.Corruption
	if rec.ByReference || (pl.careful && op.length > 0) {
		var compacted *log.CompactedRange
		if op.kind == opAppendCompacted {
			compacted = op.compactedRange(nil)
		}
		_, err = l.ReplayReference(compacted, op.segment, op.position, int64(op.length), op.crc)
		if !errors.As(err, &mismatch) {
			return r.applied(l, op, err)
		}
	}
	switch {
	case rec.ByReference && r.neverSynced(pl, rec.LSN, err):
		// Neither this append nor anything after it was acknowledged.
		pl.ended = true
		r.diverged.Store(true)
		r.s.o.Logger.Info("log ends before records that did not reach the disk",
			"partition", op.id, "offset", op.first, "reason", err)
		return nil
	case rec.ByReference: // the bytes have changed since their sync, or cannot be read
		_, err = l.ReplayDamaged(op.segment, op.position, int64(op.length), op.first, op.end, mismatch)
	case op.kind == opAppendCompacted:
		_, err = l.ReplayCompacted(op.compactedRange(batches), op.segment, op.position)
	default:
		_, err = l.Replay(batches, op.segment, op.position)
	}
	return r.applied(l, op, err)
}

// neverSynced reports whether a reference whose replay has failed with err is an unfinished write.
// A read error alone does not show that, because the confirmation may have been lost.
func (r *recovery) neverSynced(pl *plan, lsn wal.LSN, err error) bool {
	return !r.confirmed(pl, lsn) && (!errors.Is(err, syscall.EIO) || r.s.wal.Unacknowledged(lsn))
}

// applied counts a replayed append, or describes its error.
func (r *recovery) applied(l *log.Log, op *operation, err error) error {
	if err != nil {
		return fmt.Errorf("offset %d to %d, the log ends at %d: %w", op.first, op.end, l.LogEnd(), err)
	}
	r.bytes.Add(int64(op.length))
	return nil
}

func (r *recovery) applyEpoch(pl *plan, op *operation) error {
	if pl.unlogged != nil {
		pl.laterEpochs = append(pl.laterEpochs, kafka.EpochOffset{Epoch: op.epoch, Offset: op.offset})
	}
	if !pl.appends && pl.log == nil {
		if op.epoch > pl.epoch.Epoch && op.offset == pl.synced.EndOffset {
			pl.epoch = kafka.EpochOffset{Epoch: op.epoch, Offset: op.offset}
			pl.p.mu.state.epoch = pl.epoch
		}
		return nil
	}
	l, err := r.open(pl)
	if err != nil {
		return err
	}
	if op.epoch <= l.Epoch().Epoch || pl.ended || op.offset < l.LogEnd() {
		return nil // the log is already past the start of this epoch, or ended early
	}
	if err := l.StartEpoch(op.epoch, op.offset); !errors.Is(err, log.ErrNotAtEnd) {
		return err
	}
	return nil // the epoch began after an offset to which the log was later truncated
}

func (r *recovery) applyTruncate(pl *plan, op *operation) error {
	l, err := r.open(pl)
	if err != nil {
		return err
	}
	_, err = l.TruncateTo(op.offset)
	return err
}

// applyReset restores the state of a reset. The plan already has the reset's offset. If the log is
// not empty, its state is newer than the reset, and completely synced.
func (r *recovery) applyReset(pl *plan, op *operation) error {
	l, err := r.open(pl)
	if err != nil {
		return err
	}
	if err = l.Begin(op.reset); errors.Is(err, log.ErrNotAtEnd) {
		return nil
	}
	return err
}

// gathered holds one partition's WAL records that are not applied yet, each encoded as LSN (8
// bytes), length (4), data.
type gathered []byte

const gatheredReference = 1 << 31 // a flag in the length field

// add copies a record.
func (g *gathered) add(r wal.Record) {
	n := uint32(len(r.Data))
	if r.ByReference {
		n |= gatheredReference
	}
	b := binary.LittleEndian.AppendUint64(*g, uint64(r.LSN))
	b = binary.LittleEndian.AppendUint32(b, n)
	*g = append(b, r.Data...)
}

// each calls fn for the records in order, and returns the first error of fn.
func (g gathered) each(fn func(wal.Record) error) error {
	for in := cursor.LittleEndian(g); in.Len() > 0; {
		lsn, n := wal.LSN(in.Uint64()), in.Uint32()
		rec := wal.Record{LSN: lsn, Data: in.Bytes(int(n &^ gatheredReference)), ByReference: n&gatheredReference != 0}
		if err := in.Err(); err != nil {
			return fmt.Errorf("WAL record %d in the checkpoint: %w", lsn, err)
		}
		if err := fn(rec); err != nil {
			return err
		}
	}
	return nil
}

// survey is the first pass over the WAL. It determines the operations that the second pass must
// apply to each partition.
type survey struct {
	plans map[kafka.TopicPartition]*plan
	// referencesUntil is the LSN below which referenced bytes had been synced.
	referencesUntil wal.LSN
	records         int64
}

// plan describes the replay of one partition: the state from which it starts, and which operations
// count.
type plan struct {
	id kafka.TopicPartition // set by inspection.partitions
	partitionState
	// generation is the partition's last generation in the WAL. Appends of earlier generations are
	// not replayed: they were truncated, or are part of the synced state.
	generation uint64
	deleted    bool
	appends    bool           // there are appends to replay
	referenced bool           // some appends are stored by reference: only the segments have their bytes
	changed    bool           // there are operations other than appends and epochs
	last       log.Checkpoint // the end of the last append
	unlogged   *unloggedEntry // set if the log's files continue beyond the WAL's records
	killed     bool           // the file "unlogged" names the log, so its page cache has survived
	records    gathered
	lastRecord kafka.LeaderEpoch // leader epoch of the last record; set by postpone
	bytes      int64             // total size of the appends in records; set by postpone
	p          *Partition
	log        *log.Log
	ended      bool // the log ends before an append stored by reference whose bytes did not reach the disk

	// See recover_pending.go.
	err            error // why this attempt has failed
	setbacks       *setbacks
	careful        bool
	pending        bool
	lastReference  wal.LSN
	endUnknown     error   // see checkEnd
	confirmedUntil wal.LSN // replaces survey.referencesUntil unless it is 0

	laterEpochs []kafka.EpochOffset // logged epochs, which may begin after the unlogged records
}

func newSurvey(c *checkpoint) survey {
	sv := survey{plans: map[kafka.TopicPartition]*plan{}}
	for i := range c.partitions {
		e := &c.partitions[i]
		sv.plans[e.id] = &plan{partitionState: e.partitionState, generation: e.synced.Generation}
	}
	return sv
}

// confirmed reports whether the bytes to which a partition's record refers had been synced.
func (sv *survey) confirmed(pl *plan, lsn wal.LSN) bool {
	return lsn < cmp.Or(pl.confirmedUntil, sv.referencesUntil)
}

// add processes a record of the WAL.
func (sv *survey) add(rec wal.Record) error {
	op, _, err := decodeOperation(rec)
	if err != nil {
		return err
	}
	sv.referencesUntil = max(sv.referencesUntil, rec.ReferencesUntil)
	sv.records++
	pl := sv.plans[op.id]
	if pl == nil {
		// If the WAL has no record of the partition's creation, the partition was deleted before
		// the checkpoint.
		pl = &plan{deleted: true}
		sv.plans[op.id] = pl
	}
	pl.learn(rec.LSN, &op)
	if rec.ByReference {
		pl.referenced, pl.lastReference = true, rec.LSN
	}
	return nil
}

// learn updates the plan with an operation from the WAL, which may change the state from which
// replay starts.
func (pl *plan) learn(lsn wal.LSN, op *operation) {
	if lsn < pl.created {
		return
	}
	if op.base.Generation == pl.synced.Generation { // a later one may have no list yet
		op.base.Listed = pl.synced.Listed // the WAL lacks it
	}
	switch op.kind {
	case opCreate:
		if lsn > pl.created {
			*pl = plan{partitionState: newState(lsn), generation: uint64(lsn)}
		}
	case opDelete:
		pl.deleted = true
	case opTruncate:
		pl.rebased, pl.changed = true, true
		if op.generation > pl.generation {
			pl.synced, pl.generation = op.base, op.generation
			pl.dropEpoch(pl.epoch.Offset >= op.offset)
		}
	case opReset:
		pl.changed = true
		if op.generation > pl.generation {
			pl.generation = op.generation
			pl.synced = log.Checkpoint{Segment: op.offset, EndOffset: op.offset, LogStart: op.offset, Generation: op.generation}
			pl.dropEpoch(true)
		}
	case opLogStart:
		pl.rebased, pl.changed = true, true
		// Of two states with the same end, the checkpoint's may be in the next segment. Then the
		// previous one may have been rewritten, so that positions in it mean nothing.
		newer := cmp.Or(cmp.Compare(op.base.EndOffset, pl.synced.EndOffset), cmp.Compare(op.base.Segment, pl.synced.Segment)) >= 0
		if op.base.Generation == pl.generation && newer {
			start := max(op.base.LogStart, pl.synced.LogStart)
			pl.synced = op.base
			pl.synced.LogStart = start
		} else if op.base.Generation == pl.generation {
			pl.synced.LogStart = max(pl.synced.LogStart, op.base.LogStart)
		}
	case opEpoch:
		if op.generation == noGeneration && op.epoch == kafka.NoLeaderEpoch {
			pl.confirmedUntil = wal.LSN(op.offset)
		}
	case opAppend, opAppendCompacted:
		pl.confirmedUntil = 0 // a recovery has read the earlier references
		pl.changed = pl.changed || op.kind == opAppendCompacted
		pl.last = log.Checkpoint{Segment: op.segment, Position: op.position + int64(op.length), EndOffset: op.end, Generation: op.generation}
		pl.appends = pl.appends || op.generation >= pl.generation && op.end > pl.synced.EndOffset
	}
}

// logged returns the state at which the WAL's records end.
func (pl *plan) logged() log.Checkpoint {
	if pl.last.Generation == pl.generation && pl.last.EndOffset > pl.synced.EndOffset {
		return pl.last
	}
	return pl.synced
}

func (pl *plan) dropEpoch(cut bool) {
	if cut {
		pl.epoch = kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch}
	}
}
