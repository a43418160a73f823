package store

import (
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/storage/wal"
)

// Stats are counters since Open.
type Stats struct {
	WAL             wal.Stats
	Partitions      int
	Dirty           int   // partitions with appends that are not synced to their segments
	Checkpoints     int64 // written
	SinceCheckpoint int64 // bytes logged since the last checkpoint
	SpaceRefusals   int64 // appends rejected for lack of space
	DiskFull        bool  // the disk is nearly full
	Shortened       int64 // bytes deleted before their retention time, because the disk was nearly full
	Scrubbed        int64 // bytes read by the scrub
	ScrubPasses     int64 // completed
	Damaged         int64 // damaged ranges found
	Failed          bool
	Cleaner         CleanerStats
}

// CleanerStats are the counters of log compaction since Open.
type CleanerStats struct {
	Runs           int64
	Failures       int64
	Running        int64
	BytesRead      int64
	BytesWritten   int64
	BytesFreed     int64
	RecordsRemoved int64
	// As of the last search for the dirtiest log: the largest uncompacted share of a log, the
	// longest time by which a record exceeds max.compaction.lag.ms, and the number of logs that
	// cannot be compacted.
	DirtyRatioMax float64
	Overdue       time.Duration
	Uncleanable   int
}

func (c *cleaners) stats() CleanerStats {
	c.mu.Lock()
	ratio, uncleanable, overdue := c.mu.ratioMax, c.mu.uncleanable, c.mu.overdue
	c.mu.Unlock()
	return CleanerStats{
		Runs: c.runs.Load(), Failures: c.failures.Load(), Running: c.running.Load(), BytesRead: c.read.Load(), BytesWritten: c.written.Load(),
		BytesFreed: c.dropped.Load(), RecordsRemoved: c.removed.Load(), DirtyRatioMax: ratio, Overdue: clock.Millis(overdue), Uncleanable: uncleanable,
	}
}

// Stats returns the current counters.
func (s *Store) Stats() Stats {
	s.mu.Lock()
	n := len(s.mu.partitions)
	s.mu.Unlock()
	return Stats{
		WAL: s.wal.Stats(), Partitions: n, Dirty: int(s.dirtyCount.Load()), Checkpoints: s.checkpoints.Load(),
		SinceCheckpoint: s.sinceCheckpoint.Load(), SpaceRefusals: s.space.refused.Load(), DiskFull: s.DiskFull(), Shortened: s.pressure.freed.Load(),
		Scrubbed: s.scrub.bytes.Load(), ScrubPasses: s.scrub.passes.Load(), Damaged: s.scrub.damage.Load(), Failed: s.fatal.Load() != nil,
		Cleaner: s.clean.stats(),
	}
}

// Written returns the number of bytes appended to partitions since Open.
func (s *Store) Written() int64 { return s.written.Load() }

// SyncAge returns the duration of the running sync of the WAL; 0 if none is running.
func (s *Store) SyncAge() time.Duration { return s.wal.Stats().SyncRunning }

// Syncs returns the durations of the WAL's syncs since Open.
func (s *Store) Syncs() wal.Syncs { return s.wal.Syncs() }
