package wal

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"
)

// HistogramBuckets is the number of buckets of the sync histogram. Bucket i counts syncs from
// 2^(i-1) to 2^i µs, and the last bucket also counts all longer syncs.
const HistogramBuckets = 26

// Stats has the counters of a log since Open.
type Stats struct {
	Groups         int64 // written and synced, one fdatasync each
	Records        int64
	Bytes          int64 // of groups
	ReferenceSyncs int64 // fdatasyncs of files that records refer to
	FullWaits      int64 // calls that blocked because a group or the log was full
	Files          int64 // started
	SyncSeconds    float64
	SyncHistogram  [HistogramBuckets]int64
	SyncRunning    time.Duration // duration of the running sync; 0 if there is none
	WaitsForSpace  bool
}

type counters struct {
	groups, records, bytes, referenceSyncs, fullWaits, files atomic.Int64
	syncNanos                                                atomic.Int64
	histogram                                                [HistogramBuckets]atomic.Int64
	mu                                                       struct {
		sync.Mutex
		running time.Time // zero if no sync runs
		syncs   Syncs     // that have ended
	}
}

func (c *counters) syncStarted(now time.Time) time.Time {
	c.mu.Lock()
	c.mu.running = now
	c.mu.Unlock()
	return now
}

func (c *counters) syncEnded(started, now time.Time, records, bytes int) {
	d := max(now.Sub(started), 0)
	c.groups.Add(1)
	c.records.Add(int64(records))
	c.bytes.Add(int64(bytes))
	c.syncNanos.Add(int64(d))
	c.histogram[min(bits.Len64(uint64(d/time.Microsecond)), HistogramBuckets-1)].Add(1)
	c.mu.Lock()
	c.mu.running = time.Time{}
	c.mu.syncs.Add(d)
	c.mu.Unlock()
}

// Stats returns the counters.
func (l *Log) Stats() Stats {
	c := &l.stats
	s := Stats{
		Groups: c.groups.Load(), Records: c.records.Load(), Bytes: c.bytes.Load(), ReferenceSyncs: c.referenceSyncs.Load(),
		FullWaits: c.fullWaits.Load(), Files: c.files.Load(), SyncSeconds: time.Duration(c.syncNanos.Load()).Seconds(),
		WaitsForSpace: l.waits.Load() != nil,
	}
	for i := range s.SyncHistogram {
		s.SyncHistogram[i] = c.histogram[i].Load()
	}
	c.mu.Lock()
	if !c.mu.running.IsZero() {
		s.SyncRunning = l.o.Clock.Now().Sub(c.mu.running)
	}
	c.mu.Unlock()
	return s
}

// Syncs adds up the durations of syncs.
type Syncs struct {
	Count   int64
	Seconds float64 // sum of the durations
	// Squares is the sum of the squared durations. It measures how long records wait: a sync that
	// takes twice as long also delays twice as many records.
	Squares float64
}

// Add adds a sync.
func (s *Syncs) Add(d time.Duration) {
	seconds := max(d, 0).Seconds()
	s.Count++
	s.Seconds += seconds
	s.Squares += seconds * seconds
}

// Syncs returns the sums since Open. A running sync counts as if it ended now.
func (l *Log) Syncs() Syncs {
	c := &l.stats
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.syncs
	if !c.mu.running.IsZero() {
		s.Add(l.o.Clock.Now().Sub(c.mu.running))
	}
	return s
}
