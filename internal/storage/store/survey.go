package store

import (
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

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
	referenced bool           // some appends are by reference: only the segments have their bytes
	rebased    bool           // an operation had its own synced state, whose epoch only the log's files have
	changed    bool           // there are operations other than appends and epochs
	last       log.Checkpoint // the end of the last append
	unlogged   *unloggedEntry // the files continue after the WAL's records; nil if not
	records    gathered
	lastRecord kafka.LeaderEpoch // of the last record, after postpone
	bytes      int64             // of the appends in records, after postpone
	p          *Partition
	log        *log.Log
	ended      bool // the log ends before a reference that did not reach the disk
}

func newSurvey(c *checkpoint) survey {
	sv := survey{plans: map[kafka.TopicPartition]*plan{}}
	for i := range c.partitions {
		e := &c.partitions[i]
		sv.plans[e.id] = &plan{partitionState: e.partitionState, generation: e.synced.Generation}
	}
	return sv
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
		// Without a creation, the partition was deleted before the checkpoint.
		pl = &plan{deleted: true}
		sv.plans[op.id] = pl
	}
	pl.learn(rec.LSN, &op)
	pl.referenced = pl.referenced || rec.ByReference
	return nil
}

// learn updates the plan with an operation from the WAL, which may change the state from which
// replay starts.
func (pl *plan) learn(lsn wal.LSN, op *operation) {
	if lsn < pl.created {
		return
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
		if op.base.Generation == pl.generation && op.base.EndOffset >= pl.synced.EndOffset {
			start := max(op.base.LogStart, pl.synced.LogStart)
			pl.synced = op.base
			pl.synced.LogStart = start
		} else if op.base.Generation == pl.generation {
			pl.synced.LogStart = max(pl.synced.LogStart, op.base.LogStart)
		}
	case opAppend, opAppendCompacted:
		pl.changed = pl.changed || op.kind == opAppendCompacted
		pl.last = log.Checkpoint{Segment: op.segment, Position: op.position + int64(op.length), EndOffset: op.end, Generation: op.generation}
		pl.appends = pl.appends || op.generation >= pl.generation && op.end > pl.synced.EndOffset
	}
}

func (pl *plan) dropEpoch(cut bool) {
	if cut {
		pl.epoch = kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch}
	}
}
