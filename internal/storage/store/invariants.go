package store

import (
	"errors"
	"fmt"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// This file asserts the invariants in doc.go, and that start <= end and durable end <= end. The
// high watermark is asserted by package replica, which alone knows when a cut is complete.

// assertAppended is called before the partition's end moves to that of an append. No offset is
// assigned twice (invariant 2).
func (p *Partition) assertAppended(at *log.Placement) {
	if end := p.LogEnd(); at.BaseOffset < end || at.EndOffset <= end {
		invariant.Report("%s ends at offset %d, but has appended the offsets %d to %d",
			p.name(), end, at.BaseOffset, at.EndOffset-1)
	}
}

// assertDurable is called before records count as durable (invariant 25). A truncation waits for
// the WAL, so no report of an earlier append arrives after it.
func (p *Partition) assertDurable(durable kafka.Offset) {
	if end := p.LogEnd(); durable > end {
		invariant.Report("%s is durable below offset %d, but ends at %d", p.id, durable, end)
	}
}

// assertTruncates refuses a truncation to an offset whose logged state, from which recovery starts,
// is another one. It may end earlier only to remove a whole batch or a damaged range.
func (p *Partition) assertTruncates(l *log.Log, to kafka.Offset, base log.Checkpoint) error {
	removesMore := to == l.LogEnd() && base.EndOffset < to
	if base.EndOffset > to || removesMore {
		return invariant.Broken("a truncation of %s to offset %d would end it at %d", p.name(), to, base.EndOffset)
	}
	return nil
}

// assertStarts is called before a new start is logged. The logged state is one that recovery
// opens, so it must be synced up to that start.
func (p *Partition) assertStarts(offset kafka.Offset, base log.Checkpoint) {
	if start := p.LogStart(); offset <= start || offset > base.EndOffset {
		invariant.Report("the start of %s moves from offset %d to %d, and its log is synced below %d",
			p.name(), start, offset, base.EndOffset)
	}
}

// assertChanged ends a truncation, a reset or a change of the start, whose record has that LSN.
func (p *Partition) assertChanged(lsn wal.LSN) {
	if from := p.applied(lsn + 1); from > lsn {
		invariant.Report("a checkpoint could start after LSN %d while that change of %s was not applied", lsn, p.name())
	}
	start, durable := p.LogStart(), p.DurableEnd() // before the end, which an append may raise
	if end := p.LogEnd(); max(start, durable) > end {
		invariant.Report("after a change, %s starts at offset %d, is durable below %d, and ends at %d",
			p.name(), start, durable, end)
	}
}

// assertConfigured refuses to delete or compact records while the topic's configuration is unknown.
// It reads the configuration first, because that is also set first.
func (p *Partition) assertConfigured() error {
	if p.topic().KeepsAll && !p.configured.Load() {
		return invariant.Broken("records of %s would be removed before its configuration is known", p.name())
	}
	return nil
}

// assertDeleted refuses to remove the files of a partition that is still in use.
func (p *Partition) assertDeleted() error {
	if !p.deleting.Load() {
		return invariant.Broken("the files of %s would be removed, but it was not deleted", p.name())
	}
	return nil
}

// errCheckpointRefused marks the errors after which a checkpoint is tried again. Other broken
// invariants may be joined with a failed sync, which must stay fatal.
var errCheckpointRefused = errors.New("checkpoint refused")

func refuseCheckpoint(broken error) error { return fmt.Errorf("%w: %w", errCheckpointRefused, broken) }

// owedSync is what a checkpoint must sync of one log, because the WAL may then drop the records.
type owedSync struct {
	p          *Partition
	generation uint64
	end        kafka.Offset
}

// owedSyncs returns the appends that the WAL has made durable, and that are not synced in their
// segments. It does not use the dirty list, which it checks, and is called before that is taken.
//
// A log with a change in progress is left out. One whose change begins later has another generation
// by the time that its offsets have moved.
func (s *Store) owedSyncs() (owed []owedSync) {
	for _, p := range s.Partitions() {
		l := p.log.Load()
		if l == nil {
			continue
		}
		synced := l.Synced()
		p.mu.Lock()
		changing := p.mu.changeFrom != 0
		p.mu.Unlock()
		if end := kafka.Offset(p.inWAL.Load()); !changing && end > synced.EndOffset {
			owed = append(owed, owedSync{p, synced.Generation, end})
		}
	}
	return owed
}

// assertSynced refuses a checkpoint that would release the only durable copy of records. It queues
// their logs, so that the next attempt succeeds.
func assertSynced(owed []owedSync) (err error) {
	for _, o := range owed {
		synced := o.p.log.Load().Synced()
		if synced.Generation == o.generation && synced.EndOffset < o.end && !o.p.deleting.Load() {
			o.p.markDirty()
			err = refuseCheckpoint(invariant.Broken("%s is in the WAL below offset %d, but synced only below %d",
				o.p.name(), o.end, synced.EndOffset))
		}
	}
	return err
}

// assertReplayStart refuses a checkpoint whose replay would skip records that are not durable yet.
// It reports one that needs records which an earlier checkpoint has released: their file may
// still exist.
func (s *Store) assertReplayStart(from wal.LSN) error {
	if durable := s.wal.Durable(); from > durable {
		return refuseCheckpoint(invariant.Broken("replay would start at LSN %d, after the end %d", from, durable))
	}
	if released := wal.LSN(s.released.Load()); from < released {
		invariant.Report("a checkpoint starts at LSN %d, but the WAL is released below %d", from, released)
	}
	return nil
}
