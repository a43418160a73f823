package reclaim

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
)

// retentionPause delays a check that was requested by a new segment, because more requests may
// follow.
const retentionPause = time.Second

// Retention deletes segments of partitions with cleanup.policy=delete, below their high watermarks:
// according to retention.ms and retention.bytes, or to local.retention.ms and local.retention.bytes
// if the records are in the bucket. A follower's log start follows its leader's.
type Retention struct {
	*node
	wake        chan struct{} // some partitions may be due before the next regular check
	holdsTiered atomic.Bool   // see HoldTiered
	waits       waits
}

// Run calls checkAll at each interval, which must call Check for each partition. In between, it
// applies retention to the partitions that cannot wait.
func (rt *Retention) Run(interval time.Duration, checkAll func()) {
	t := rt.o.Clock.NewTicker(interval)
	defer t.Stop()
	review := rt.o.Clock.NewTicker(space.CheckInterval)
	defer review.Stop()
	for {
		select {
		case <-t.C():
			checkAll()
		case <-review.C():
			rt.reviewWaits()
		case <-rt.wake:
			rt.pause(retentionPause)
			rt.retainDue()
		case <-rt.o.Stop:
			return
		}
	}
}

// Rolled requests retention for a partition with retention.bytes that has a new segment. Otherwise
// the partition could grow far above the limit before the next regular check.
func (rt *Retention) Rolled(p Partition) {
	if c := p.Config(); c.CleanupPolicy.Delete && c.RetentionBytes >= 0 {
		rt.Soon(p)
	}
}

// Soon requests retention before the next regular check.
func (rt *Retention) Soon(p Partition) {
	if p.Role().follows() {
		return
	}
	p.State().retentionDue.Store(true)
	chans.Signal(rt.wake)
}

func (rt *Retention) retainDue() {
	due := slices.DeleteFunc(rt.host.Partitions(), func(p Partition) bool { return !p.State().retentionDue.Swap(false) })
	rt.host.InParallel(due, func(p Partition) { // a changed setting may affect thousands of partitions
		if !rt.stopping() {
			rt.retain(p)
		}
	})
}

// Reconfigure calls publish, which makes after the partition's configuration.
//
// A limit applies at once if somebody has set it lower. Any other limit that would delete more
// waits for the next regular check, as in Kafka: one that is inherited because an override is gone,
// or that counts because the policy has gained delete. Tools make both changes for the seconds that
// a DeleteRecords takes, and nobody then thinks of the default retention.ms.
func (rt *Retention) Reconfigure(p Partition, before, after *config.Topic, publish func()) {
	lower := func(old, now int64) bool { return now >= 0 && (now < old || old < 0) }
	current, next := retaining(p), *after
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
	p.State().interim.Store(rt.o.Configs.Of(next)) // first, so that retention never sees the new limits alone
	publish()
	if !after.CleanupPolicy.Delete {
		return
	}
	if lowered {
		p.State().lowered.Store(true)
	}
	oldMillis, oldBytes := before.LocalRetention()
	millis, bytes := after.LocalRetention()
	if lowered || lower(oldMillis, millis) || lower(oldBytes, bytes) {
		rt.Soon(p)
	}
}

// retaining returns the configuration that retention applies now.
func retaining(p Partition) *config.Topic { return cmp.Or(p.State().interim.Load(), p.Config()) }

// Check is the regular check of a partition.
func (rt *Retention) Check(p Partition) {
	p.State().interim.Store(nil)
	rt.retain(p)
}

// Leads is called when this node has become a partition's leader.
func (rt *Retention) Leads(p Partition) {
	if c := p.Config(); c.Undoable || c.Table { // the last leader may have waited for them
		rt.waits.set(p, Wait{backlog: true})
	}
	if p.State().lowered.Load() { // the last leader may not have got to it
		rt.Soon(p)
	}
}

func (rt *Retention) retain(p Partition) {
	if err := rt.applyRetention(p); err != nil && !errors.Is(err, kafka.ErrUnknownTopicOrPartition) {
		rt.o.Logger.Warn("retention failed", "partition", p.Name(), "error", err)
		p.State().retentionDue.Store(true) // see Relief.Run
	}
}

// applyRetention normally deletes whole segments, which costs nothing. It stops within a segment
// where somebody waits for the result: after a limit was lowered, and on a disk that is short of
// space. Suppose that one segment has six hours of records, and retention.ms falls to one hour. The
// preview has promised that five hours go now, not when the segment's newest record expires.
func (rt *Retention) applyRetention(p Partition) error {
	// The flag is read before the configuration, which changes first. It waits while the bucket has
	// the oldest records.
	lowered := p.State().tier.Load().Empty() && p.State().lowered.Swap(false)
	var wait Wait
	wanted, err := rt.raiseStart(p, lowered, &wait)
	if err == nil {
		rt.waits.set(p, wait)
	}
	if lowered && (err != nil || wanted > p.LogStart()) {
		p.State().lowered.Store(true)
	}
	return err
}

// raiseStart returns the log start that the limits ask for. If the backup or the table holds it
// back, it sets *wait.
func (rt *Retention) raiseStart(p Partition, lowered bool, wait *Wait) (wanted kafka.Offset, err error) {
	c := retaining(p)
	if !c.CleanupPolicy.Delete || c.KeepsAll || p.LogEnd() == p.LogStart() || p.Role().follows() {
		return 0, nil
	}
	if p.IfOpen() == nil && !lowered && !rt.mayExpire(p, c) {
		return 0, nil
	}
	l, err := p.Open()
	if err != nil {
		return 0, err
	}
	tier := p.State().tier.Load()
	millis, bytes, limit := rt.retentionLimits(p, c, tier)
	startOf := l.RetentionStart
	if tier.Empty() && (lowered || rt.space.Short()) {
		startOf = l.ExactRetentionStart
	}
	now := wall.Confirmed(rt.o.Clock)
	start, err := startOf(now, millis, bytes, limit)
	d := Expired(start)
	// Tables and queues matter only if the bucket has no records of the partition. Otherwise the
	// records that leave the disk stay readable there.
	if err == nil && start > p.LogStart() && tier.Empty() {
		if end, hold := rt.tableHold(p, l, c, start); hold < start {
			*wait = rt.awaitTable(p, l, c, end)
			d.Below, err = startOf(now, millis, bytes, hold)
		}
		if err == nil && d.Below > p.LogStart() {
			d.Queued, err = rt.queuedFrom(p, startOf, d.Below, millis, bytes)
		}
	}
	if err != nil {
		return 0, err
	}
	return min(start, d.Queued), rt.deleteExpired(p, l, c, tier, d, wait)
}

// deleteExpired proposes a deletion, which follows from c and tier.
func (rt *Retention) deleteExpired(
	p Partition, l *log.Log, c *config.Topic, tier *tierRange, d Deletion, wait *Wait,
) error {
	start := permit(p, d)
	if start <= p.LogStart() {
		return nil
	}
	if retaining(p) != c || p.State().tier.Load() != tier { // one of them changed while the log was opened or read
		rt.Soon(p)
		return nil
	}
	if start == l.LogEnd() || c.Undoable && l.IsActive(start-1) {
		// The active segment can be removed, or uploaded, only after a roll.
		if err := p.Roll(l); err != nil && !lacksSpace(err) { // SetLogStart does what it can without space
			return err
		}
	}
	d.Below = start
	if c.Undoable {
		var backup Wait
		d.Unsaved, backup = rt.awaitBackup(p, l, c, start)
		*wait = cmp.Or(backup, *wait)
	}
	return propose(p, d)
}

// retentionStart is log.Log.RetentionStart or log.Log.ExactRetentionStart.
type retentionStart func(now time.Time, millis, bytes int64, limit kafka.Offset) (kafka.Offset, error)

// queuedFrom returns Deletion.Queued for a new start. Options.Held protects records from retention
// by time, but not from retention by size.
func (rt *Retention) queuedFrom(
	p Partition, startOf retentionStart, start kafka.Offset, millis, bytes int64,
) (kafka.Offset, error) {
	if rt.o.Held == nil || millis < 0 {
		return NoHold, nil
	}
	now := wall.Confirmed(rt.o.Clock)
	bySize, err := startOf(now, -1, bytes, start)
	if err != nil || bySize == start {
		return NoHold, err
	}
	held := rt.o.Held(p.ID(), start)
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
func (rt *Retention) retentionLimits(
	p Partition, c *config.Topic, tier *tierRange,
) (millis, bytes int64, limit kafka.Offset) {
	highWatermark := p.HighWatermark()
	if tier.Empty() {
		return c.RetentionMillis, c.RetentionBytes, highWatermark
	}
	millis, bytes = c.RetentionMillis, c.RetentionBytes
	if c.RemoteStorage {
		millis, bytes = c.LocalRetention()
	}
	return millis, bytes, min(highWatermark, rt.releasable(tier))
}

// HoldTiered sets whether records must stay on the disk although they are in the bucket. That is
// required until all nodes are known to be able to read the bucket.
func (rt *Retention) HoldTiered(hold bool) {
	if rt.holdsTiered.Swap(hold) && !hold {
		for _, p := range rt.host.Partitions() {
			if !p.State().tier.Load().Empty() {
				rt.Soon(p)
			}
		}
	}
}

// releasable returns the offset below which records may be deleted from the disk, for a partition
// that has records in the bucket.
func (rt *Retention) releasable(tier *tierRange) kafka.Offset {
	if rt.holdsTiered.Load() {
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
func (rt *Retention) mayExpire(p Partition, c *config.Topic) bool {
	now, tier := wall.Confirmed(rt.o.Clock).UnixMilli(), p.State().tier.Load()
	if r := p.State().retained.Load(); r != nil && r.config == c && r.tier == tier && now < r.until {
		return false
	}
	expires := false
	opened := p.Closed(func(dir string, synced *log.Checkpoint) {
		expires = rt.filesExpire(p, dir, synced, &retained{c, tier, math.MaxInt64}, now)
	})
	return opened || expires
}

// filesExpire is mayExpire for the files of a closed log. If nothing expires yet, it completes and
// caches r.
func (rt *Retention) filesExpire(p Partition, dir string, synced *log.Checkpoint, r *retained, now int64) bool {
	oldest, ok := log.OldestOf(rt.o.FS, dir, synced)
	if !ok {
		return true
	}
	millis, bytes, limit := rt.retentionLimits(p, r.config, r.tier)
	if oldest.End > limit {
		return false
	}
	if bytes >= 0 {
		all, err := log.SizeOf(rt.o.FS, dir, synced)
		if err != nil || all-bytes >= oldest.Bytes {
			return true
		}
	}
	if millis >= 0 {
		if now-oldest.Time > millis {
			return true
		}
		r.until = clock.AddMillis(oldest.Time, millis)
	}
	p.State().retained.Store(r)
	return false
}

// tierRange is the part of a log that is in the bucket. It is immutable.
type tierRange struct{ Start, End kafka.Offset }

// Empty reports whether the range has no records. A nil range is empty.
func (t *tierRange) Empty() bool { return t == nil || t.Start == t.End }

// SetTier records that the bucket has the offsets in [start, end). It never blocks.
func (rt *Retention) SetTier(p Partition, start, end kafka.Offset) {
	var t *tierRange
	if start < end {
		t = &tierRange{start, end}
	}
	if old := p.State().tier.Load(); old != nil && t != nil && *old == *t {
		return // keep the old pointer, because retention detects changes by comparing pointers
	}
	if old := p.State().tier.Swap(t); !t.Empty() && (old.Empty() || old.End < t.End) {
		rt.Soon(p) // the uploaded records may now leave the disk
	} else if t.Empty() && !old.Empty() && p.State().lowered.Load() {
		rt.Soon(p)
	}
}

// SetCopyEnd records where the log's copy in the bucket ends. It never blocks.
func (rt *Retention) SetCopyEnd(p Partition, end kafka.Offset) {
	if p.State().copyEnd.Swap(int64(end)) != int64(end) && p.State().copyAwaited.Swap(nil) != nil {
		chans.Signal(rt.wake) // for a retention that waits; none is due if only compaction does
	}
}
