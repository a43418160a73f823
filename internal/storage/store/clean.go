package store

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wall"
	"chronik/internal/storage/log"
)

const (
	// cleanPauseStep is the longest that a throttled compaction sleeps before it checks whether it
	// has to stop.
	cleanPauseStep = 100 * time.Millisecond
	// cleanCredit limits bursts: a compaction may catch up on at most this much time of unused I/O
	// rate.
	cleanCredit = 50 * time.Millisecond
	// cleanRecheck is the longest that an idle cleaner sleeps before it reads the configuration
	// again, and how long a working one goes on with its list of due logs.
	cleanRecheck = 15 * time.Second
	// cleanRetry is the pause after a failed compaction of a log.
	cleanRetry = 10 * time.Minute
	// crampedRetry is that pause if the disk had no room, unless it gets enough earlier.
	crampedRetry = time.Minute
	// checkpointsPastRoll is how many checkpoints it takes until a closed segment can be rewritten
	// although the next one is empty. The first may sync only the closed one.
	checkpointsPastRoll = 2
)

// cleaners compact the logs of partitions with cleanup.policy=compact, of leaders and followers
// alike. Replicas compact independently, because their records below the high watermark are equal.
// log.cleaner.threads goroutines each compact the dirtiest logs first, and sleep for
// log.cleaner.backoff.ms if no log needs compaction.
//
// Only segments below a durable checkpoint are compacted, because replay must not need them. If
// only this rule prevents a compaction, a checkpoint is written.
type cleaners struct {
	runs     atomic.Int64
	failures atomic.Int64
	read     atomic.Int64 // bytes read by all cleaners
	written  atomic.Int64
	removed  atomic.Int64 // records removed by all cleaners
	dropped  atomic.Int64 // bytes by which the logs have shrunk
	running  atomic.Int64
	limiter  pace.Limiter // limits the reads and writes of all cleaners together

	rollWarnings clock.LogLimit[struct{}]

	mu struct {
		sync.Mutex
		threads     int // number of running cleaners
		busy        map[*Partition]bool
		ratioMax    float64 // the largest dirty ratio, as of the last search for due logs
		uncleanable int
		cramped     map[*Partition]cramp // logs whose last compaction has found no space
		overdue     int64                // the longest excess over max.compaction.lag.ms, in milliseconds
	}
}

var errCleanStopped = errors.New("compaction stopped")

// keepCleaners runs log.cleaner.threads goroutines, and starts more when that number rises.
func (s *Store) keepCleaners() {
	for ; !s.stopping(); s.pause(cleanRecheck) {
		s.clean.mu.Lock()
		for s.clean.mu.threads < s.o.Live.Load().CleanerThreads {
			s.clean.mu.threads++
			s.background.Go(s.cleanLoop)
		}
		s.clean.mu.Unlock()
	}
}

// surplusCleaner reports whether the calling cleaner has to end because there are too many.
func (s *Store) surplusCleaner() bool {
	s.clean.mu.Lock()
	defer s.clean.mu.Unlock()
	surplus := s.clean.mu.threads > s.o.Live.Load().CleanerThreads
	if surplus {
		s.clean.mu.threads--
	}
	return surplus
}

func (s *Store) cleanLoop() {
	s.cleanRest()
	for !s.stopping() && s.failed() == nil && !s.surplusCleaner() {
		if !s.Clean() {
			s.cleanRest()
		}
	}
}

// cleanRest waits for log.cleaner.backoff.ms, and follows changes of that key.
func (s *Store) cleanRest() {
	begun := s.o.Clock.Now()
	for !s.stopping() {
		rest := s.o.Live.Load().CleanerBackoff - s.o.Clock.Now().Sub(begun)
		if rest <= 0 {
			return
		}
		s.pause(min(rest, cleanRecheck))
	}
}

// Clean compacts logs that need it, the dirtiest first. It returns false if it made no progress.
// One search yields many logs, because it looks at all partitions, and many may be due at once.
func (s *Store) Clean() (progress bool) {
	due, needsCheckpoint := s.dueLogs()
	for range checkpointsPastRoll {
		if len(due) > 0 || !needsCheckpoint || s.Checkpoint() != nil {
			break
		}
		due, needsCheckpoint = s.dueLogs()
	}
	begun := s.o.Clock.Now()
	for _, d := range due {
		if d.p.cleanIfDue() {
			progress = true
		}
		if s.stopping() || s.failed() != nil || s.o.Clock.Now().Sub(begun) >= cleanRecheck {
			break
		}
	}
	return progress
}

// dueLog is a log that needs compaction.
type dueLog struct {
	p     *Partition
	ratio float64 // its uncompacted share
}

// dueLogs returns the logs that need compaction and that no cleaner has taken, the dirtiest first.
// needsCheckpoint reports that another log could be compacted after a checkpoint.
func (s *Store) dueLogs() (list []dueLog, needsCheckpoint bool) {
	var ratioMax float64
	var overdue int64
	uncleanable := 0
	for _, q := range s.Partitions() {
		if s.stopping() {
			return nil, false
		}
		if !q.mayCompact() {
			continue
		}
		q.rollOverdue()
		found, err := q.cleanable()
		if errors.Is(err, errUncleanable) {
			uncleanable++
		}
		if err != nil {
			continue
		}
		ratioMax, overdue = max(ratioMax, found.Ratio()), max(overdue, found.Overdue)
		found, due := q.duePart(found)
		if due {
			list = append(list, dueLog{p: q, ratio: found.Ratio()})
		} else if found.Waiting > 0 && (found.Overdue > 0 || found.RatioAhead() > q.topic().MinCleanableDirtyRatio) {
			needsCheckpoint = true
			q.markDirty() // the log may have yet to sync an empty active segment
		}
	}
	slices.SortStableFunc(list, func(a, b dueLog) int { return cmp.Compare(b.ratio, a.ratio) })
	s.clean.mu.Lock()
	defer s.clean.mu.Unlock()
	m := &s.clean.mu
	m.ratioMax, m.uncleanable, m.overdue = ratioMax, uncleanable, overdue
	maps.DeleteFunc(m.cramped, func(p *Partition, _ cramp) bool {
		return !slices.ContainsFunc(list, func(d dueLog) bool { return d.p == p })
	})
	return slices.DeleteFunc(list, func(d dueLog) bool { return m.busy[d.p] }), needsCheckpoint
}

// cleanIfDue is like clean, unless another cleaner has taken the log. It plans the compaction
// again, because the log and what holds it back may have changed since the search.
func (p *Partition) cleanIfDue() bool {
	if !p.s.clean.take(p) {
		return false
	}
	defer p.s.clean.release(p)
	if !p.mayCompact() {
		return false
	}
	found, err := p.cleanable()
	if err != nil { // the next search meets the error again, and counts it
		return false
	}
	found, due := p.duePart(found)
	return due && p.clean(found)
}

// take marks a partition as busy. It returns false if it is already.
func (c *cleaners) take(p *Partition) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.busy[p] {
		return false
	}
	if c.mu.busy == nil {
		c.mu.busy = map[*Partition]bool{}
	}
	c.mu.busy[p] = true
	return true
}

func (c *cleaners) release(p *Partition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.busy, p)
}

// mayCompact reports whether the log may be compacted now, and has committed records.
func (p *Partition) mayCompact() bool {
	return p.compacts() && p.highWatermark.Load() > 0 && p.LogEnd() != p.LogStart() && p.usable() == nil
}

// duePart returns the part of a compaction that nothing holds back, and whether that part is due.
func (p *Partition) duePart(all log.Cleanable) (part log.Cleanable, due bool) {
	least := p.topic().MinCleanableDirtyRatio
	if !isDue(&all, least) {
		return all, false
	}
	part = p.beforeHold(all)
	return part, isDue(&part, least)
}

func isDue(c *log.Cleanable, leastRatio float64) bool {
	return c.Expired || c.DirtyBytes > 0 && (c.Overdue > 0 || c.Ratio() > leastRatio)
}

// rollOverdue closes the active segment once it has had records for max.compaction.lag.ms, as the
// next append would.
func (p *Partition) rollOverdue() {
	l, err := p.opened()
	if err != nil || len(l.Damaged()) > 0 { // cleanable counts both
		return
	}
	limits := p.cleanLimits()
	// While closed segments await compaction, a full disk is no reason to close a small one too.
	if !l.IsActive(l.FirstDirty()) && l.ActiveSize() < rewriteBytesMin {
		limits.MaxLag = p.topic().MaxCompactionLagMillis
	}
	overdue, err := l.ActiveOverdue(&limits)
	if overdue {
		p.s.space.Yield()
		err = p.roll(l)
	}
	if err == nil || p.deleting.Load() {
		return
	}
	p.s.failIfSync(err)
	if _, ok := p.s.clean.rollWarnings.Allow(struct{}{}, p.s.o.Clock.Now()); ok {
		p.s.o.Logger.Warn("cannot close a segment for compaction; retrying", "partition", p.name(), "error", err)
	}
}

// beforeHold limits a planned compaction to the records below the offset that Options.Held returns.
func (p *Partition) beforeHold(all log.Cleanable) log.Cleanable {
	if p.s.o.Held == nil {
		return all
	}
	limits := p.cleanLimits()
	if limits.Committed = p.s.o.Held(p.id, all.To); limits.Committed >= all.To {
		return all
	}
	if l, err := p.opened(); err == nil {
		if c, err := l.Cleanable(&limits); err == nil {
			return c
		}
	}
	return log.Cleanable{} // ignore the error here: the next search meets it again, and counts it
}

// compacts reports whether the log may be compacted now.
func (p *Partition) compacts() bool {
	c := p.topic()
	return c.CleanupPolicy.Compact && !c.KeepsAll && !p.compactionDeferred()
}

var errUncleanable = errors.New("log cannot be compacted")

// cleanable returns what could be compacted, or errUncleanable if the log is damaged or its last
// compaction failed recently.
func (p *Partition) cleanable() (log.Cleanable, error) {
	if until := p.uncleanable.Load(); until != 0 {
		// If the deadline is further ahead than cleanRetry, the clock was set back.
		if ahead := time.Duration(until - p.s.o.Clock.Now().UnixNano()); ahead > 0 && ahead <= cleanRetry {
			return log.Cleanable{}, errUncleanable
		}
		p.uncleanable.Store(0)
	}
	l, err := p.opened()
	if err != nil {
		return log.Cleanable{}, errUncleanable
	}
	if len(l.Damaged()) > 0 {
		return log.Cleanable{}, errUncleanable
	}
	limits := p.cleanLimits()
	c, err := l.Cleanable(&limits)
	if err != nil || !p.topic().Copied {
		return c, err
	}
	return p.withinCopy(l, limits, c)
}

func (p *Partition) cleanLimits() log.CleanLimits {
	c := p.topic()
	limits := log.CleanLimits{
		Committed: kafka.Offset(p.highWatermark.Load()), Now: wall.Confirmed(p.s.o.Clock).UnixMilli(),
		MinLag: c.MinCompactionLagMillis, MaxLag: c.MaxCompactionLagMillis,
	}
	if at := p.checkpointed.Load(); at != nil {
		limits.Durable = *at
	}
	if p.compactsForSpace() > 0 { // the appends that would close the active segment may never come
		limits.MaxLag = min(limits.MaxLag, max(limits.MinLag, spaceInterval.Milliseconds()))
	}
	return limits
}

// compactsForSpace returns the uncompacted bytes of a log that a short disk compacts early, or 0.
func (p *Partition) compactsForSpace() int64 {
	l := p.log.Load()
	if l == nil || !p.s.space.Short() {
		return 0
	}
	dirty := l.SizeFrom(l.FirstDirty())
	if dirty < rewriteBytesMin || float64(dirty) <= p.topic().MinCleanableDirtyRatio*float64(l.Size()) {
		return 0
	}
	return dirty
}

// clean compacts a partition's log once. It returns true if another pass may follow immediately.
func (p *Partition) clean(c log.Cleanable) bool {
	s, topic, cfg := p.s, p.topic(), p.s.o.Live.Load()
	s.space.Yield()
	l, err := p.opened()
	if err != nil || p.awaitsRoom() || p.assertConfigured() != nil {
		return false
	}
	limits := p.cleanLimits()
	limits.Committed = min(limits.Committed, c.To)
	var keepDeletes *kafka.Offset
	if topic.Copied {
		keepDeletes = new(kafka.Offset(p.copyEnd.Load()))
		p.copyAwaited.Store(nil) // restart the wait, in case this compaction overtakes the copy in the bucket
	}
	n := max(cfg.CleanerThreads, 1)
	if err := p.eraseKeptKeys(l, c.From, c.To); errors.Is(err, errCleanStopped) {
		return false
	} else if err != nil { // the log must not grow because of such a file
		s.o.Logger.Warn("cannot erase deleted keys from the records that were kept aside; delete the files once you have read them",
			"partition", p.name(), "dir", s.keptPath(), "error", err)
	}
	s.clean.running.Add(1)
	begun, loan := s.o.Clock.Now(), s.space.Loan()
	r, err := l.Clean(&log.CleanOptions{
		CleanLimits: limits, DeleteRetention: topic.DeleteRetentionMillis, KeepDeletes: keepDeletes,
		Stamp:    wall.Now(s.o.Clock).UnixMilli(),
		MapBytes: cfg.CleanerDedupeBytes / int64(n), MapLoad: cfg.CleanerLoadFactor, IOBytes: cfg.CleanerIOBytes / n,
		Pace: p.cleanPace, Room: s.roomToRewrite, Copied: loan, Found: p.damaged,
	})
	loan(0)
	s.clean.running.Add(-1)
	s.clean.read.Add(r.BytesRead)
	s.clean.written.Add(r.BytesWritten)
	removed := r.RecordsAfter < r.RecordsBefore
	if removed {
		s.erasure.wanted.Store(true)
	}
	if err != nil {
		p.cleanFailed(err)
		return false
	}
	s.clean.setCramp(p, cramp{})
	s.clean.runs.Add(1)
	s.clean.removed.Add(r.RecordsBefore - r.RecordsAfter)
	s.clean.dropped.Add(r.BytesBefore - r.BytesAfter)
	s.o.Logger.Info("compacted", "partition", p.name(), "from", int64(r.From), "to", int64(r.To), "partial", r.Partial,
		"bytesBefore", r.BytesBefore, "bytesAfter", r.BytesAfter, "recordsBefore", r.RecordsBefore, "recordsAfter", r.RecordsAfter,
		"segmentsBefore", r.SegmentsBefore, "segmentsAfter", r.SegmentsAfter, "keys", r.Keys, "took", s.o.Clock.Now().Sub(begun))
	if r.Keyless > 0 {
		s.o.Logger.Warn("compaction removed records without a key, which were written before cleanup.policy was compact",
			"partition", p.name(), "records", r.Keyless)
	}
	return r.To > r.From || removed
}

// cleanFailed handles an error of a compaction.
func (p *Partition) cleanFailed(err error) {
	s := p.s
	switch {
	case errors.Is(err, errCleanStopped), errors.Is(err, log.ErrClosed), errors.Is(err, log.ErrOvertaken), p.deleting.Load():
		return
	case errors.Is(err, log.ErrFailed):
		s.fail(err) // the files are in an intermediate state that only reopening can resolve
		return
	}
	s.failIfSync(err)
	s.clean.failures.Add(1)
	if lacksSpace(err) {
		p.lacksRoom(err)
		return
	}
	if errors.As(err, new(*log.Corruption)) && len(p.Damaged()) == 0 { // only a scrub tells which ranges are damaged
		err = errors.Join(err, p.Scrub())
	}
	if len(p.Damaged()) > 0 { // cleanable skips the log until it is repaired, which may take only a moment
		s.o.Logger.Error("compaction failed; the log grows until its damage is repaired", "partition", p.name(), "error", err)
		return
	}
	p.uncleanable.Store(s.o.Clock.Now().Add(cleanRetry).UnixNano())
	if vfs.Temporary(err) {
		s.o.Logger.Warn("compaction deferred: too many open files", "partition", p.name(), "dir", s.o.Dir, "error", err)
		return
	}
	s.o.Logger.Error("compaction failed; the log grows until a retry succeeds", "partition", p.name(), "retryAfter", cleanRetry, "error", err)
}

// cleanPace waits until a compaction may read or write n more bytes.
func (p *Partition) cleanPace(n int64) error { return p.paceWhile(n, p.compacts) }

// rewritePace is like cleanPace, for a rewrite that does not depend on cleanup.policy.
func (p *Partition) rewritePace(n int64) error { return p.paceWhile(n, func() bool { return true }) }

// paceWhile returns errCleanStopped once the work is no longer wanted. All cleaners share one rate.
func (p *Partition) paceWhile(n int64, wanted func() bool) error {
	s := p.s
	for {
		rate := s.o.Live.Load().CleanerBytesPerSecond
		if s.stopping() || p.deleting.Load() || s.failed() != nil || !wanted() {
			return errCleanStopped
		}
		if rate >= math.MaxFloat64 || rate <= 0 {
			return nil
		}
		wait := s.clean.limiter.Delay(s.o.Clock.Now(), pace.Rate{PerSecond: rate, Credit: cleanCredit})
		if wait == 0 {
			s.clean.limiter.Spend(float64(n))
			return nil
		}
		s.pause(min(wait, cleanPauseStep))
	}
}

// noteCheckpoints sets the partitions' durable checkpoints.
func (s *Store) noteCheckpoints(c *checkpoint) {
	for i := range c.partitions {
		e := &c.partitions[i]
		p := s.Partition(e.id)
		if p == nil {
			continue
		}
		if e.synced.EndOffset == e.synced.LogStart { // nothing to compact
			p.checkpointed.Store(nil)
		} else if old := p.checkpointed.Load(); old == nil || *old != e.synced {
			synced := e.synced // a copy, because a pointer into c would keep the whole checkpoint in memory
			p.checkpointed.Store(&synced)
		}
	}
}
