package reclaim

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
	"chronik/internal/storage/space"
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

// Compactor compacts the logs of partitions with cleanup.policy=compact, of leaders and followers
// alike. Replicas compact independently, because their records below the high watermark are equal.
// log.cleaner.threads goroutines each compact the dirtiest logs first, and sleep for
// log.cleaner.backoff.ms if no log needs compaction.
//
// Only segments below a durable checkpoint are compacted, because replay must not need them. If
// only this rule prevents a compaction, a checkpoint is written.
type Compactor struct {
	*node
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
		busy        map[Partition]bool
		ratioMax    float64 // the largest dirty ratio, as of the last search for due logs
		uncleanable int
		cramped     map[Partition]cramp // logs whose last compaction has found no space
		overdue     int64               // the longest excess over max.compaction.lag.ms, in milliseconds
	}
}

// ErrStopped ends a compaction or a rewrite that is no longer wanted.
var ErrStopped = errors.New("compaction stopped")

// Run runs log.cleaner.threads goroutines, and starts more when that number rises.
func (cp *Compactor) Run() {
	for ; !cp.stopping(); cp.pause(cleanRecheck) {
		cp.mu.Lock()
		for cp.mu.threads < cp.o.Live.Load().CleanerThreads {
			cp.mu.threads++
			cp.o.Background.Go(cp.cleanLoop)
		}
		cp.mu.Unlock()
	}
}

// surplusCleaner reports whether the calling cleaner has to end because there are too many.
func (cp *Compactor) surplusCleaner() bool {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	surplus := cp.mu.threads > cp.o.Live.Load().CleanerThreads
	if surplus {
		cp.mu.threads--
	}
	return surplus
}

func (cp *Compactor) cleanLoop() {
	cp.cleanRest()
	for !cp.stopping() && cp.host.Failed() == nil && !cp.surplusCleaner() {
		if !cp.Clean() {
			cp.cleanRest()
		}
	}
}

// cleanRest waits for log.cleaner.backoff.ms, and follows changes of that key.
func (cp *Compactor) cleanRest() {
	begun := cp.o.Clock.Now()
	for !cp.stopping() {
		rest := cp.o.Live.Load().CleanerBackoff - cp.o.Clock.Now().Sub(begun)
		if rest <= 0 {
			return
		}
		cp.pause(min(rest, cleanRecheck))
	}
}

// Clean compacts logs that need it, the dirtiest first. It returns false if it made no progress.
// One search yields many logs, because it looks at all partitions, and many may be due at once.
func (cp *Compactor) Clean() (progress bool) {
	due, needsCheckpoint := cp.dueLogs()
	for range checkpointsPastRoll {
		if len(due) > 0 || !needsCheckpoint || cp.host.Checkpoint() != nil {
			break
		}
		due, needsCheckpoint = cp.dueLogs()
	}
	begun := cp.o.Clock.Now()
	for _, d := range due {
		if cp.cleanIfDue(d.p) {
			progress = true
		}
		if cp.stopping() || cp.host.Failed() != nil || cp.o.Clock.Now().Sub(begun) >= cleanRecheck {
			break
		}
	}
	return progress
}

// dueLog is a log that needs compaction.
type dueLog struct {
	p     Partition
	ratio float64 // its uncompacted share
}

// dueLogs returns the logs that need compaction and that no cleaner has taken, the dirtiest first.
// needsCheckpoint reports that another log could be compacted after a checkpoint.
func (cp *Compactor) dueLogs() (list []dueLog, needsCheckpoint bool) {
	var ratioMax float64
	var overdue int64
	uncleanable := 0
	for _, q := range cp.host.Partitions() {
		if cp.stopping() {
			return nil, false
		}
		if !cp.mayCompact(q) {
			continue
		}
		cp.rollOverdue(q)
		found, err := cp.cleanable(q)
		if errors.Is(err, errUncleanable) {
			uncleanable++
		}
		if err != nil {
			continue
		}
		ratioMax, overdue = max(ratioMax, found.Ratio()), max(overdue, found.Overdue)
		found, due := cp.duePart(q, found)
		if due {
			list = append(list, dueLog{p: q, ratio: found.Ratio()})
		} else if found.Waiting > 0 && (found.Overdue > 0 || found.RatioAhead() > q.Config().MinCleanableDirtyRatio) {
			needsCheckpoint = true
			q.MarkDirty() // the log may have yet to sync an empty active segment
		}
	}
	slices.SortStableFunc(list, func(a, b dueLog) int { return cmp.Compare(b.ratio, a.ratio) })
	cp.mu.Lock()
	defer cp.mu.Unlock()
	m := &cp.mu
	m.ratioMax, m.uncleanable, m.overdue = ratioMax, uncleanable, overdue
	maps.DeleteFunc(m.cramped, func(p Partition, _ cramp) bool {
		return !slices.ContainsFunc(list, func(d dueLog) bool { return d.p == p })
	})
	return slices.DeleteFunc(list, func(d dueLog) bool { return m.busy[d.p] }), needsCheckpoint
}

// cleanIfDue is like clean, unless another cleaner has taken the log. It plans the compaction
// again, because the log and what holds it back may have changed since the search.
func (cp *Compactor) cleanIfDue(p Partition) bool {
	if !cp.take(p) {
		return false
	}
	defer cp.release(p)
	if !cp.mayCompact(p) {
		return false
	}
	found, err := cp.cleanable(p)
	if err != nil { // the next search meets the error again, and counts it
		return false
	}
	found, due := cp.duePart(p, found)
	return due && cp.clean(p, found)
}

// take marks a partition as busy. It returns false if it is already.
func (cp *Compactor) take(p Partition) bool {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if cp.mu.busy[p] {
		return false
	}
	if cp.mu.busy == nil {
		cp.mu.busy = map[Partition]bool{}
	}
	cp.mu.busy[p] = true
	return true
}

func (cp *Compactor) release(p Partition) {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	delete(cp.mu.busy, p)
}

// mayCompact reports whether the log may be compacted now, and has committed records.
func (cp *Compactor) mayCompact(p Partition) bool {
	return cp.compacts(p) && p.HighWatermark() > 0 && p.LogEnd() != p.LogStart() && p.Usable() == nil
}

// duePart returns the part of a compaction that nothing holds back, and whether that part is due.
func (cp *Compactor) duePart(p Partition, all log.Cleanable) (part log.Cleanable, due bool) {
	least := p.Config().MinCleanableDirtyRatio
	if !isDue(&all, least) {
		return all, false
	}
	part = cp.beforeHold(p, all)
	return part, isDue(&part, least)
}

func isDue(c *log.Cleanable, leastRatio float64) bool {
	return c.Expired || c.DirtyBytes > 0 && (c.Overdue > 0 || c.Ratio() > leastRatio)
}

// rollOverdue closes the active segment once it has had records for max.compaction.lag.ms, as the
// next append would.
func (cp *Compactor) rollOverdue(p Partition) {
	l, err := p.Open()
	if err != nil || len(l.Damaged()) > 0 { // cleanable counts both
		return
	}
	limits := cp.cleanLimits(p)
	// While closed segments await compaction, a full disk is no reason to close a small one too.
	if !l.IsActive(l.FirstDirty()) && l.ActiveSize() < rewriteBytesMin {
		limits.MaxLag = p.Config().MaxCompactionLagMillis
	}
	overdue, err := l.ActiveOverdue(&limits)
	if overdue {
		cp.space.Yield()
		err = p.Roll(l)
	}
	if err == nil || gone(p) {
		return
	}
	cp.host.FailIfSync(err)
	if _, ok := cp.rollWarnings.Allow(struct{}{}, cp.o.Clock.Now()); ok {
		cp.o.Logger.Warn("cannot close a segment for compaction; retrying", "partition", p.Name(), "error", err)
	}
}

// beforeHold limits a planned compaction to the records below the offset that Options.Held returns.
func (cp *Compactor) beforeHold(p Partition, all log.Cleanable) log.Cleanable {
	if cp.o.Held == nil {
		return all
	}
	limits := cp.cleanLimits(p)
	if limits.Committed = cp.o.Held(p.ID(), all.To); limits.Committed >= all.To {
		return all
	}
	if l, err := p.Open(); err == nil {
		if c, err := l.Cleanable(&limits); err == nil {
			return c
		}
	}
	return log.Cleanable{} // ignore the error here: the next search meets it again, and counts it
}

// compacts reports whether the log may be compacted now.
func (cp *Compactor) compacts(p Partition) bool {
	c := p.Config()
	return c.CleanupPolicy.Compact && !c.KeepsAll && !cp.compactionDeferred(p)
}

var errUncleanable = errors.New("log cannot be compacted")

// cleanable returns what could be compacted, or errUncleanable if the log is damaged or its last
// compaction failed recently.
func (cp *Compactor) cleanable(p Partition) (log.Cleanable, error) {
	if until := p.State().uncleanable.Load(); until != 0 {
		// If the deadline is further ahead than cleanRetry, the clock was set back.
		if ahead := time.Duration(until - cp.o.Clock.Now().UnixNano()); ahead > 0 && ahead <= cleanRetry {
			return log.Cleanable{}, errUncleanable
		}
		p.State().uncleanable.Store(0)
	}
	l, err := p.Open()
	if err != nil {
		return log.Cleanable{}, errUncleanable
	}
	if len(l.Damaged()) > 0 {
		return log.Cleanable{}, errUncleanable
	}
	limits := cp.cleanLimits(p)
	c, err := l.Cleanable(&limits)
	if err != nil || !p.Config().Copied {
		return c, err
	}
	return cp.withinCopy(p, l, limits, c)
}

func (cp *Compactor) cleanLimits(p Partition) log.CleanLimits {
	c := p.Config()
	limits := log.CleanLimits{
		Committed: p.HighWatermark(), Now: wall.Confirmed(cp.o.Clock).UnixMilli(),
		MinLag: c.MinCompactionLagMillis, MaxLag: c.MaxCompactionLagMillis,
	}
	if at := p.Checkpointed(); at != nil {
		limits.Durable = *at
	}
	if cp.compactsForSpace(p) > 0 || compactsForErasure(p) { // the appends that would close the active segment may never come
		limits.MaxLag = min(limits.MaxLag, max(limits.MinLag, space.CheckInterval.Milliseconds()))
	}
	return limits
}

// compactsForSpace returns the uncompacted bytes of a log that a short disk compacts early, or 0.
func (cp *Compactor) compactsForSpace(p Partition) int64 {
	l := p.IfOpen()
	if l == nil || !cp.space.Short() {
		return 0
	}
	dirty := l.SizeFrom(l.FirstDirty())
	if dirty < rewriteBytesMin || float64(dirty) <= p.Config().MinCleanableDirtyRatio*float64(l.Size()) {
		return 0
	}
	return dirty
}

// clean compacts a partition's log once. It returns true if another pass may follow immediately.
func (cp *Compactor) clean(p Partition, c log.Cleanable) bool {
	topic, cfg := p.Config(), cp.o.Live.Load()
	cp.space.Yield()
	l, err := p.Open()
	if err != nil || cp.awaitsRoom(p) || p.AssertConfigured() != nil {
		return false
	}
	limits := cp.cleanLimits(p)
	limits.Committed = min(limits.Committed, c.To)
	var keepDeletes *kafka.Offset
	if topic.Copied {
		keepDeletes = new(kafka.Offset(p.State().copyEnd.Load()))
		p.State().copyAwaited.Store(nil) // restart the wait, in case this compaction overtakes the copy in the bucket
	}
	n := max(cfg.CleanerThreads, 1)
	throttle := func(bytes int64) error { return cp.paceWhile(p, bytes, func() bool { return cp.compacts(p) }) }
	if err := p.EraseKeptKeys(l, c.From, c.To, throttle); errors.Is(err, ErrStopped) {
		return false
	} else if err != nil { // the log must not grow because of such a file
		cp.o.Logger.Warn("cannot erase deleted keys from the records that were kept aside; delete the files once you have read them",
			"partition", p.Name(), "dir", cp.o.KeptDir, "error", err)
	}
	cp.running.Add(1)
	begun, loan := cp.o.Clock.Now(), cp.space.Loan()
	r, err := l.Clean(&log.CleanOptions{
		CleanLimits: limits, DeleteRetention: topic.DeleteRetentionMillis, KeepDeletes: keepDeletes,
		Stamp:    wall.Now(cp.o.Clock).UnixMilli(),
		MapBytes: cfg.CleanerDedupeBytes / int64(n), MapLoad: cfg.CleanerLoadFactor, IOBytes: cfg.CleanerIOBytes / n,
		Pace: throttle, Room: cp.roomToRewrite, Copied: loan, Found: p.NoteDamage,
	})
	loan(0)
	cp.running.Add(-1)
	cp.read.Add(r.BytesRead)
	cp.written.Add(r.BytesWritten)
	removed := r.RecordsAfter < r.RecordsBefore
	if removed {
		cp.host.RecordsRemoved()
	}
	if err != nil {
		cp.cleanFailed(p, err)
		return false
	}
	cp.setCramp(p, cramp{})
	cp.runs.Add(1)
	cp.removed.Add(r.RecordsBefore - r.RecordsAfter)
	cp.dropped.Add(r.BytesBefore - r.BytesAfter)
	cp.o.Logger.Info("compacted", "partition", p.Name(), "from", int64(r.From), "to", int64(r.To), "partial", r.Partial,
		"bytesBefore", r.BytesBefore, "bytesAfter", r.BytesAfter, "recordsBefore", r.RecordsBefore, "recordsAfter", r.RecordsAfter,
		"segmentsBefore", r.SegmentsBefore, "segmentsAfter", r.SegmentsAfter, "keys", r.Keys, "took", cp.o.Clock.Now().Sub(begun))
	if r.Keyless > 0 {
		cp.o.Logger.Warn("compaction removed records without a key, which were written before cleanup.policy was compact",
			"partition", p.Name(), "records", r.Keyless)
	}
	return r.To > r.From || removed
}

// cleanFailed handles an error of a compaction.
func (cp *Compactor) cleanFailed(p Partition, err error) {
	switch {
	case errors.Is(err, ErrStopped), errors.Is(err, log.ErrClosed), errors.Is(err, log.ErrOvertaken), gone(p):
		return
	case errors.Is(err, log.ErrFailed):
		cp.host.Fail(err) // the files are in an intermediate state that only reopening can resolve
		return
	}
	cp.host.FailIfSync(err)
	cp.failures.Add(1)
	if lacksSpace(err) {
		cp.lacksRoom(p, err)
		return
	}
	if errors.As(err, new(*log.Corruption)) && len(p.Damaged()) == 0 { // only a scrub tells which ranges are damaged
		err = errors.Join(err, p.Scrub())
	}
	if len(p.Damaged()) > 0 { // cleanable skips the log until it is repaired, which may take only a moment
		cp.o.Logger.Error("compaction failed; the log grows until its damage is repaired", "partition", p.Name(), "error", err)
		return
	}
	p.State().uncleanable.Store(cp.o.Clock.Now().Add(cleanRetry).UnixNano())
	if vfs.Temporary(err) {
		cp.o.Logger.Warn("compaction deferred: too many open files", "partition", p.Name(), "dir", cp.o.Dir, "error", err)
		return
	}
	cp.o.Logger.Error("compaction failed; the log grows until a retry succeeds", "partition", p.Name(), "retryAfter", cleanRetry, "error", err)
}

// paceWhile waits until n more bytes may be read or written. It returns ErrStopped once the
// work is no longer wanted. All cleaners share one rate.
func (cp *Compactor) paceWhile(p Partition, n int64, wanted func() bool) error {
	for {
		rate := cp.o.Live.Load().CleanerBytesPerSecond
		if cp.stopping() || gone(p) || cp.host.Failed() != nil || !wanted() {
			return ErrStopped
		}
		if rate >= math.MaxFloat64 || rate <= 0 {
			return nil
		}
		wait := cp.limiter.Delay(cp.o.Clock.Now(), pace.Rate{PerSecond: rate, Credit: cleanCredit})
		if wait == 0 {
			cp.limiter.Spend(float64(n))
			return nil
		}
		cp.pause(min(wait, cleanPauseStep))
	}
}

// compacting reports whether a cleaner is working on the log.
func (cp *Compactor) compacting(p Partition) bool {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	return cp.mu.busy[p] && cp.compacts(p)
}
