package store

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/storage/log"
)

func (s *Store) retentionInterval() time.Duration {
	if d := s.o.Config.RetentionCheckInterval; d > 0 {
		return d
	}
	return defaultRetentionInterval
}

func (s *Store) retentionLoop() {
	t := s.o.Clock.NewTicker(s.retentionInterval())
	defer t.Stop()
	for {
		select {
		case <-t.C():
			s.ApplyRetention()
		case <-s.rolled:
			s.pause(retentionPause)
			s.retainDue()
		case <-s.stop:
			return
		}
	}
}

// rolled requests retention for a partition with retention.bytes that has a new segment. Otherwise
// the partition could grow far above the limit before the next regular check.
func (p *Partition) rolled() {
	if c := p.topic(); c.CleanupPolicy.Delete && c.RetentionBytes >= 0 {
		p.retainSoon()
	}
}

// retainSoon requests retention before the next regular check.
func (p *Partition) retainSoon() {
	if p.is(roleFollowing) {
		return
	}
	p.retentionDue.Store(true)
	chans.Signal(p.s.rolled)
}

func (s *Store) retainDue() {
	due := slices.DeleteFunc(s.Partitions(), func(p *Partition) bool { return !p.retentionDue.Swap(false) })
	_ = inParallel(due, func(p *Partition) error { // a changed setting may affect thousands of partitions
		if !s.stopping() {
			p.retain()
		}
		return nil
	})
}

// changeRetention replaces the configuration. A limit applies at once if somebody has set it lower.
// Any other limit that would delete more waits for the next regular check, as in Kafka: one that is
// inherited because an override is gone, or that counts because the policy has gained delete. Tools
// make both changes for the seconds that a DeleteRecords takes, and nobody then thinks of the
// default retention.ms.
func (p *Partition) changeRetention(before, after *config.Topic) {
	lower := func(old, now int64) bool { return now >= 0 && (now < old || old < 0) }
	current, next := p.retaining(), *after
	lowered := false
	for i, limit := range next.Limits() {
		switch {
		case lower(*before.Limits()[i], *limit) && after.LimitSources[i] <= before.LimitSources[i]:
			lowered = true
		case !current.CleanupPolicy.Delete:
			*limit = -1
		case lower(*current.Limits()[i], *limit):
			*limit = *current.Limits()[i]
		}
	}
	p.interim.Store(p.s.configs.Of(next)) // first, so that retention never sees the new limits alone
	p.config.Store(after)
	if !after.CleanupPolicy.Delete {
		return
	}
	if lowered {
		p.lowered.Store(true)
	}
	oldMillis, oldBytes := before.LocalRetention()
	millis, bytes := after.LocalRetention()
	if lowered || lower(oldMillis, millis) || lower(oldBytes, bytes) {
		p.retainSoon()
	}
}

// retaining returns the configuration that retention applies now.
func (p *Partition) retaining() *config.Topic { return cmp.Or(p.interim.Load(), p.topic()) }

// ApplyRetention deletes segments of all partitions with cleanup.policy=delete, below their high
// watermarks: according to retention.ms and retention.bytes, or to local.retention.ms and
// local.retention.bytes if the records are in the bucket. A follower's log start follows its
// leader's. It also removes producers that have been silent for producer.id.expiration.ms,
// and unloads large transaction indexes.
func (s *Store) ApplyRetention() {
	s.readLastCut()
	for _, p := range s.Partitions() {
		if s.stopping() {
			return
		}
		p.expireProducers()
		if l := p.log.Load(); l != nil {
			l.UnloadAborted()
		}
		p.interim.Store(nil)
		p.retain()
	}
	s.saveProducersSoon()
}

func (p *Partition) retain() {
	if err := p.applyRetention(); err != nil && !errors.Is(err, kafka.ErrUnknownTopicOrPartition) {
		p.s.o.Logger.Warn("retention failed", "partition", p.name(), "error", err)
		p.retentionDue.Store(true) // see reliefLoop
	}
}

// applyRetention normally deletes whole segments, which costs nothing. It stops within a segment
// where somebody waits for the result: after a limit was lowered, and on a disk that is short of
// space. Suppose that one segment has six hours of records, and retention.ms falls to one hour. The
// preview has promised that five hours go now, not when the segment's newest record expires.
func (p *Partition) applyRetention() error {
	// The flag is read before the configuration, which changes first. It waits while the bucket has
	// the oldest records.
	lowered := p.tier.Load().Empty() && p.lowered.Swap(false)
	wanted, err := p.raiseStart(lowered)
	if lowered && (err != nil || wanted > p.LogStart()) {
		p.lowered.Store(true)
	}
	return err
}

// raiseStart returns the log start that the limits ask for. The bucket may hold it back.
func (p *Partition) raiseStart(lowered bool) (wanted kafka.Offset, err error) {
	c := p.retaining()
	if !c.CleanupPolicy.Delete || c.KeepsAll || p.LogEnd() == p.LogStart() || p.is(roleFollowing) {
		return 0, nil
	}
	if p.log.Load() == nil && !lowered && !p.mayExpire(c) {
		return 0, nil
	}
	l, err := p.opened()
	if err != nil {
		return 0, err
	}
	tier := p.tier.Load()
	millis, bytes, limit := p.retentionLimits(c, tier)
	startOf := l.RetentionStart
	if tier.Empty() && (lowered || p.s.space.Short()) {
		startOf = l.ExactRetentionStart
	}
	start, err := startOf(wall.Confirmed(p.s.o.Clock), millis, bytes, limit)
	d := Expired(start)
	// Consult Options.Held only if the bucket has no records of the partition. Otherwise the
	// records that leave the disk stay readable there.
	if err == nil && start > p.LogStart() && tier.Empty() {
		d.Queued, err = p.queuedFrom(startOf, start, millis, bytes)
	}
	if err != nil {
		return 0, err
	}
	return min(start, d.Queued), p.deleteExpired(l, c, tier, d)
}

// deleteExpired proposes a deletion, which follows from c and tier.
func (p *Partition) deleteExpired(l *log.Log, c *config.Topic, tier *tierRange, d Deletion) error {
	start := p.permit(d)
	if start <= p.LogStart() {
		return nil
	}
	if p.retaining() != c || p.tier.Load() != tier { // one of them changed while the log was opened or read
		p.retainSoon()
		return nil
	}
	if start == l.LogEnd() || c.Undoable && l.IsActive(start-1) {
		// The active segment can be removed, or uploaded, only after a roll.
		if err := p.roll(l); err != nil && !lacksSpace(err) { // SetLogStart does what it can without space
			return err
		}
	}
	d.Below = start
	if c.Undoable {
		d.Unsaved = p.unsavedFrom(start, p.s.DiskFull())
	}
	return p.propose(d)
}

// retentionStart is log.Log.RetentionStart or log.Log.ExactRetentionStart.
type retentionStart func(now time.Time, millis, bytes int64, limit kafka.Offset) (kafka.Offset, error)

// queuedFrom returns Deletion.Queued for a new start. Options.Held protects records from retention
// by time, but not from retention by size.
func (p *Partition) queuedFrom(startOf retentionStart, start kafka.Offset, millis, bytes int64) (kafka.Offset, error) {
	if p.s.o.Held == nil || millis < 0 {
		return NoHold, nil
	}
	now := wall.Confirmed(p.s.o.Clock)
	bySize, err := startOf(now, -1, bytes, start)
	if err != nil || bySize == start {
		return NoHold, err
	}
	held := p.s.o.Held(p.id, start)
	if held >= start {
		return NoHold, nil
	}
	byTime, err := startOf(now, millis, bytes, held)
	return max(bySize, byTime), err
}

// retentionLimits returns the retention limits for the records on the disk, and the offset from
// which nothing is deleted. While the bucket has records of the partition, no deletion may leave a
// gap after them: records that are not uploaded stay on the disk until all records in the bucket
// have expired.
func (p *Partition) retentionLimits(c *config.Topic, tier *tierRange) (millis, bytes int64, limit kafka.Offset) {
	highWatermark := kafka.Offset(p.highWatermark.Load())
	if tier.Empty() {
		return c.RetentionMillis, c.RetentionBytes, highWatermark
	}
	millis, bytes = c.RetentionMillis, c.RetentionBytes
	if c.RemoteStorage {
		millis, bytes = c.LocalRetention()
	}
	return millis, bytes, min(highWatermark, p.s.releasable(tier))
}

// HoldTiered sets whether records must stay on the disk although they are in the bucket. That is
// required until all nodes are known to be able to read the bucket.
func (s *Store) HoldTiered(hold bool) {
	if s.holdsTiered.Swap(hold) && !hold {
		for _, p := range s.Partitions() {
			if !p.tier.Load().Empty() {
				p.retainSoon()
			}
		}
	}
}

// releasable returns the offset below which records may be deleted from the disk, for a partition
// that has records in the bucket.
func (s *Store) releasable(tier *tierRange) kafka.Offset {
	if s.holdsTiered.Load() {
		return tier.Start
	}
	return tier.End
}

// retained caches the time until which retention deletes nothing from a closed log. It is valid for
// the given configuration and range of offsets in the bucket.
type retained struct {
	config *config.Topic
	tier   *tierRange
	until  int64 // milliseconds since 1970
}

// mayExpire reports whether there may be something to delete from a log that is not open. Most
// partitions of a node are idle, and open logs need memory. A closed log does not change, so it is
// examined once, and again when its oldest segment has expired.
func (p *Partition) mayExpire(c *config.Topic) bool {
	now, tier := wall.Confirmed(p.s.o.Clock).UnixMilli(), p.tier.Load()
	if r := p.retained.Load(); r != nil && r.config == c && r.tier == tier && now < r.until {
		return false
	}
	p.opening.Take()
	defer p.opening.Free()
	if p.log.Load() != nil || p.late != nil {
		return p.late == nil // if WAL replay was postponed, retention waits for the next checkpoint
	}
	p.mu.Lock()
	synced := p.mu.state.synced
	p.mu.Unlock()
	oldest, ok := log.OldestOf(p.s.o.FS, p.s.partitionDir(p.id), &synced)
	if !ok {
		return true
	}
	millis, bytes, limit := p.retentionLimits(c, tier)
	if oldest.End > limit {
		return false
	}
	if bytes >= 0 {
		all, err := log.SizeOf(p.s.o.FS, p.s.partitionDir(p.id), &synced)
		if err != nil || all-bytes >= oldest.Bytes {
			return true
		}
	}
	r := &retained{c, tier, math.MaxInt64}
	if millis >= 0 {
		if now-oldest.Time > millis {
			return true
		}
		r.until = clock.AddMillis(oldest.Time, millis)
	}
	p.retained.Store(r)
	return false
}

// tierRange is the part of a log that is in the bucket. It is immutable.
type tierRange struct{ Start, End kafka.Offset }

// Empty reports whether the range has no records. A nil range is empty.
func (t *tierRange) Empty() bool { return t == nil || t.Start == t.End }

// SetTier records that the bucket has the offsets in [start, end). It never blocks.
func (p *Partition) SetTier(start, end kafka.Offset) {
	var t *tierRange
	if start < end {
		t = &tierRange{start, end}
	}
	if old := p.tier.Load(); old != nil && t != nil && *old == *t {
		return // keep the old pointer, because retention detects changes by comparing pointers
	}
	if old := p.tier.Swap(t); !t.Empty() && (old.Empty() || old.End < t.End) {
		p.retainSoon() // the uploaded records may now leave the disk
	} else if t.Empty() && !old.Empty() && p.lowered.Load() {
		p.retainSoon()
	}
}

// Seal closes the active segment, and returns the offset at which the next segment begins.
func (p *Partition) Seal() (kafka.Offset, error) {
	l, err := p.opened()
	if err != nil {
		return 0, storageError(err)
	}
	p.lockAppend()
	defer p.unlockAppend()
	return p.LogEnd(), p.rollLocked(l)
}

// Mark is like Seal for uploads, but keeps the segment open; see log.Log.Mark.
func (p *Partition) Mark(uploaded kafka.Offset) (kafka.Offset, error) {
	l, err := p.opened()
	if err != nil {
		return 0, storageError(err)
	}
	p.lockAppend()
	defer p.unlockAppend()
	if err := p.usable(); err != nil {
		return 0, err
	}
	defer p.markDirty() // the next sync writes the producer snapshot
	return p.LogEnd(), l.Mark(uploaded)
}

func (p *Partition) roll(l *log.Log) error {
	p.lockAppend()
	defer p.unlockAppend()
	return p.rollLocked(l)
}

// rollLocked starts a new segment. The caller holds p.appending.
func (p *Partition) rollLocked(l *log.Log) error {
	if err := p.usable(); err != nil {
		return err
	}
	defer p.markDirty()
	return l.Roll()
}
