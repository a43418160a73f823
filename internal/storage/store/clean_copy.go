package store

import (
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// The bucket gets a copy of a log piece by piece (config.Topic.Copied), and a restore may end after
// any piece. Suppose that offset 5 has the only value of a key, offset 9 replaces it, and the copy
// ends at 4. If compaction removed 5 now, a copy up to 8 would lack the key. So compaction stays
// below the end of the copy.
//
// The disks must not depend on the bucket, though. Once a compaction has waited for a while, it
// overtakes the copy, which then has to be written anew; see Compacted.
//
// A log with transactions waits longer. The new copy has transactions that other partitions have
// not published yet, and lacks the values that they replaced. So a restore just after the rewrite
// can neither complete nor abort them. That risk is taken only for the sake of the disk, or of
// max.compaction.lag.ms.

// copyWait is added to three publishing intervals for the time that compaction waits for a copy
// that does not grow.
const copyWait = time.Minute

// copyAwaited says since when compaction or retention waits for a copy with this end.
type copyAwaited struct {
	end   kafka.Offset
	since time.Time
}

// SetCopyEnd records where the copy of the log ends. It never blocks.
func (p *Partition) SetCopyEnd(end kafka.Offset) {
	if p.copyEnd.Swap(int64(end)) != int64(end) && p.copyAwaited.Swap(nil) != nil {
		p.retainSoon()
	}
}

// DeferCompaction ends a running compaction, and prevents new ones for d. It replaces earlier
// calls.
func (p *Partition) DeferCompaction(d time.Duration) { p.deferred.Store(new(p.s.o.Clock.Now().Add(d))) }

func (p *Partition) compactionDeferred() bool {
	until := p.deferred.Load()
	return until != nil && p.s.o.Clock.Now().Before(*until)
}

// withinCopy returns the part of a planned compaction that may run now.
func (p *Partition) withinCopy(l *log.Log, limits log.CleanLimits, all log.Cleanable) (log.Cleanable, error) {
	end := kafka.Offset(p.copyEnd.Load())
	if all.To <= max(end, all.From) {
		return all, nil
	}
	if p.waitedFor(end) && (all.Overdue > 0 || !HasMarkers(l) || !p.s.roomy()) {
		return all, nil
	}
	limits.Committed = min(limits.Committed, end)
	return l.Cleanable(&limits)
}

// roomy reports whether a quarter of the disk is free.
func (s *Store) roomy() bool {
	free, err := s.o.FS.Free(s.o.Dir)
	if err != nil || s.DiskFull() {
		return false
	}
	capacity, err := s.o.FS.Capacity(s.o.Dir)
	return err == nil && free >= capacity/4
}

// HasMarkers reports whether a producer that the log remembers has ended a transaction in it.
func HasMarkers(l Reader) bool {
	return slices.ContainsFunc(l.ProducerStates(), func(p log.ProducerState) bool { return p.CoordinatorEpoch >= 0 })
}

// withinBucket returns how far retention may raise the log start now, if deleted records are to be
// restorable (config.Topic.Undoable). Like compaction, it does not wait for a bucket that is away.
func (p *Partition) withinBucket(start kafka.Offset) kafka.Offset {
	end := kafka.Offset(p.copyEnd.Load())
	switch {
	case start <= end:
	case p.waitedFor(end) || p.s.DiskFull():
		p.s.o.Logger.Warn("retention deletes records that are not in the bucket, and cannot be restored",
			"partition", p.name(), "from", int64(max(end, p.LogStart())), "to", int64(start))
	default:
		return end
	}
	return start
}

// waitedFor notes a wait for a copy with an end, and reports whether that wait is over.
func (p *Partition) waitedFor(end kafka.Offset) bool {
	now, waits := p.s.o.Clock.Now(), p.copyAwaited.Load()
	if waits == nil || waits.end != end {
		waits = &copyAwaited{end, now}
		p.copyAwaited.Store(waits)
	}
	return now.Sub(waits.since).Abs() >= copyWait+3*p.s.o.Live.Load().RegionPublishInterval
}

// Compacted returns the offset up to which compaction has changed a log, or 0 if the log starts
// there or later. A copy that ends below it cannot be continued from this log: it could miss
// deletions.
func Compacted(l Reader, logStart kafka.Offset) kafka.Offset {
	if to := max(l.FirstDirty(), l.DeletesRemovedBelow()); to > logStart {
		return to
	}
	return 0
}
