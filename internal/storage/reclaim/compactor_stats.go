package reclaim

import (
	"time"

	"chronik/internal/base/clock"
)

// CleanerStats are the counters of log compaction since Open.
type CleanerStats struct {
	Runs           int64
	Failures       int64
	Running        int64
	Threads        int
	BytesRead      int64
	BytesWritten   int64
	BytesFreed     int64
	RecordsRemoved int64
	// As of the last search for due logs: the largest uncompacted share of a log, the
	// longest time by which a record exceeds max.compaction.lag.ms, and the number of logs that
	// cannot be compacted.
	DirtyRatioMax float64
	Overdue       time.Duration
	Uncleanable   int
	// Cramped is the number of logs that there is no room to compact, or to rewrite without their
	// deleted records.
	Cramped int
}

func (cp *Compactor) Stats() CleanerStats {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	return CleanerStats{
		Runs: cp.runs.Load(), Failures: cp.failures.Load(), Running: cp.running.Load(),
		BytesRead: cp.read.Load(), BytesWritten: cp.written.Load(),
		BytesFreed: cp.dropped.Load(), RecordsRemoved: cp.removed.Load(), DirtyRatioMax: cp.mu.ratioMax,
		Overdue: clock.Millis(cp.mu.overdue),
		Threads: cp.mu.threads, Uncleanable: cp.mu.uncleanable, Cramped: len(cp.mu.cramped),
	}
}
