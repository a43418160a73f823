package reclaim

import (
	"time"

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
// deletions wait for a copy in the bucket that has stopped growing. Retention waits longer while
// the disks have room (wait.go).
const copyWait = time.Minute

// fullCopyWait is how long retention waits for it on a disk that is nearly full.
const fullCopyWait = 15 * time.Second

// copyAwaited records since when compaction or retention has been waiting for the copy to grow
// beyond end.
type copyAwaited struct {
	end   kafka.Offset
	since time.Time
}

// DeferCompaction ends a running compaction, and prevents new ones for d. It replaces earlier
// calls.
func (cp *Compactor) DeferCompaction(p Partition, d time.Duration) {
	p.State().deferred.Store(new(cp.o.Clock.Now().Add(d)))
}

func (cp *Compactor) compactionDeferred(p Partition) bool {
	until := p.State().deferred.Load()
	return until != nil && cp.o.Clock.Now().Before(*until)
}

// withinCopy limits a planned compaction to the records that are already copied to the bucket,
// unless it has waited too long.
func (cp *Compactor) withinCopy(
	p Partition, l *log.Log, limits log.CleanLimits, all log.Cleanable,
) (log.Cleanable, error) {
	end := kafka.Offset(p.State().copyEnd.Load())
	if all.To <= max(end, all.From) {
		return all, nil
	}
	if cp.waitedFor(p, end) {
		return all, nil
	}
	limits.Committed = min(limits.Committed, end)
	return l.Cleanable(&limits)
}

// unsavedFrom returns Deletion.Unsaved for a new start: the end of the backup in the bucket, so
// that deleted records can be restored (config.Topic.Undoable). The hold ends if the backup has
// stopped growing, and sooner if the deletion is for a disk that is nearly full.
func (n *node) unsavedFrom(p Partition, start kafka.Offset, full bool) kafka.Offset {
	end := kafka.Offset(p.State().copyEnd.Load())
	switch {
	case start <= end:
	case n.waitedFor(p, end) || full && n.stuckAt(p, end) >= fullCopyWait:
		n.warnUnsaved(p, end, start)
		return NoHold
	default:
		p.State().retentionDue.Store(true) // see SetCopyEnd and Relief.Run
	}
	return end
}

func (n *node) warnUnsaved(p Partition, copyEnd, start kafka.Offset) {
	n.o.Logger.Warn("retention deletes records that are not in the bucket, and cannot be restored",
		"partition", p.Name(), "from", int64(max(copyEnd, p.LogStart())), "to", int64(start))
}

// waitedFor reports whether the log's copy in the bucket has been stuck at end for so long that the
// caller may go ahead without it.
func (n *node) waitedFor(p Partition, end kafka.Offset) bool {
	return n.stuckAt(p, end) >= copyWait+3*n.o.Live.Load().RegionPublishInterval
}

// stuckAt returns the time since the first call with the same end of the copy.
func (n *node) stuckAt(p Partition, end kafka.Offset) time.Duration {
	now, waits := n.o.Clock.Now(), p.State().copyAwaited.Load()
	if waits == nil || waits.end != end {
		waits = &copyAwaited{end, now}
		p.State().copyAwaited.Store(waits)
	}
	return now.Sub(waits.since).Abs()
}

// Compacted returns the offset up to which compaction has changed a log, or 0 if the log starts
// there or later. A copy in the bucket that ends below this offset must be written anew: its old
// records followed by compacted ones are not a state that the log ever had.
func Compacted(l interface{ CompactedBelow() kafka.Offset }, logStart kafka.Offset) kafka.Offset {
	if to := l.CompactedBelow(); to > logStart {
		return to
	}
	return 0
}
