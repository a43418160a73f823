package store

import (
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// Compaction must not run ahead of a log's copy in the bucket (config.Topic.Copied). The copy is
// uploaded piece by piece, and a restore may end after any piece. Suppose that offset 5 has the
// only value of a key, offset 9 replaces it, and the copy ends at 4. If compaction removed 5 now, a
// restore up to 8 would lack the key. So compaction stays below the end of the copy.
//
// But an unreachable bucket must not fill the disks. After waiting for a while, compaction goes
// ahead anyway, and the copy must then be uploaded again from the start; see Compacted.
//
// Even then, tombstones and transaction markers stay until the copy has them, however short
// delete.retention.ms is. The compacted records can then still be appended to the older ones in the
// bucket, which the uploads of recent records rely on if the log has transactions (package
// publish).

// copyWait, plus three intervals between uploads of recent records, is how long compaction and
// retention wait for a copy in the bucket that has stopped growing.
const copyWait = time.Minute

// fullCopyWait is how long retention waits for it on a disk that is nearly full.
const fullCopyWait = 15 * time.Second

// copyAwaited records since when compaction or retention has been waiting for the copy to grow
// beyond end.
type copyAwaited struct {
	end   kafka.Offset
	since time.Time
}

// SetCopyEnd records where the log's copy in the bucket ends. It never blocks.
func (p *Partition) SetCopyEnd(end kafka.Offset) {
	if p.copyEnd.Swap(int64(end)) != int64(end) && p.copyAwaited.Swap(nil) != nil {
		chans.Signal(p.s.rolled) // for a retention that waits; none is due if only compaction does
	}
}

// DeferCompaction ends a running compaction, and prevents new ones for d. It replaces earlier
// calls.
func (p *Partition) DeferCompaction(d time.Duration) { p.deferred.Store(new(p.s.o.Clock.Now().Add(d))) }

func (p *Partition) compactionDeferred() bool {
	until := p.deferred.Load()
	return until != nil && p.s.o.Clock.Now().Before(*until)
}

// withinCopy limits a planned compaction to the records that are already copied to the bucket,
// unless it has waited too long.
func (p *Partition) withinCopy(l *log.Log, limits log.CleanLimits, all log.Cleanable) (log.Cleanable, error) {
	end := kafka.Offset(p.copyEnd.Load())
	if all.To <= max(end, all.From) {
		return all, nil
	}
	if p.waitedFor(end) {
		return all, nil
	}
	limits.Committed = min(limits.Committed, end)
	return l.Cleanable(&limits)
}

// unsavedFrom returns Deletion.Unsaved for a new start: the end of the backup in the bucket, so
// that deleted records can be restored (config.Topic.Undoable). The hold ends if the backup has
// stopped growing, and sooner if the deletion is for a disk that is nearly full.
func (p *Partition) unsavedFrom(start kafka.Offset, full bool) kafka.Offset {
	end := kafka.Offset(p.copyEnd.Load())
	switch {
	case start <= end:
	case p.waitedFor(end) || full && p.stuckAt(end) >= fullCopyWait:
		p.s.o.Logger.Warn("retention deletes records that are not in the bucket, and cannot be restored",
			"partition", p.name(), "from", int64(max(end, p.LogStart())), "to", int64(start))
		return NoHold
	default:
		p.retentionDue.Store(true) // see SetCopyEnd and reliefLoop
	}
	return end
}

// waitedFor reports whether the log's copy in the bucket has been stuck at end for so long that the
// caller may go ahead without it.
func (p *Partition) waitedFor(end kafka.Offset) bool {
	return p.stuckAt(end) >= copyWait+3*p.s.o.Live.Load().RegionPublishInterval
}

// stuckAt returns the time since the first call with the same end of the copy.
func (p *Partition) stuckAt(end kafka.Offset) time.Duration {
	now, waits := p.s.o.Clock.Now(), p.copyAwaited.Load()
	if waits == nil || waits.end != end {
		waits = &copyAwaited{end, now}
		p.copyAwaited.Store(waits)
	}
	return now.Sub(waits.since).Abs()
}

// Compacted returns the offset up to which compaction has changed a log, or 0 if the log starts
// there or later. A copy in the bucket that ends below this offset must be written anew: its old
// records followed by compacted ones are not a state that the log ever had.
func Compacted(l Reader, logStart kafka.Offset) kafka.Offset {
	if to := l.CompactedBelow(); to > logStart {
		return to
	}
	return 0
}
