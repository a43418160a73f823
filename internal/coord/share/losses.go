package share

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// A group loses records in two ways. Retention and DeleteRecords raise the log start, and
// window.trim counts the unfinished offsets below it. Compaction leaves gaps, if the group does not
// hold retention (config.HoldKey), and window.learn counts the unfinished offsets in them. If a
// group holds retention, any gaps that it meets are older than its start offset, and do not count
// as a loss. A retried record is the exception: nothing held it before its retry, so a compaction
// that was running then, or one on another replica, may have removed it.
//
// A window only learns of a gap when a member fetches that far, which may be days later. So after
// each compaction the leader also counts the gaps ahead of the group, and reports them at once.
// Suppose that it reports 30 offsets, and members later pass 40: only 10 more are reported, while
// State.Dead grows by 40 in the write that finishes them.

// LossesKept is how long a node reports a loss.
const LossesKept = time.Hour

// Loss counts the offsets of a share partition that were deleted before the group had finished
// them.
type Loss struct {
	Key
	Offsets     int64
	First, Last time.Time // when the first and the last of the offsets were deleted

	ahead int64 // how many of Offsets the group has not reached yet
}

// trim drops the offsets below the log start from the partition's state, if that is loaded, and
// reports unfinished ones as a Loss.
func (p *partition) trim() {
	bounds, err := p.log.Snapshot(p.epoch)
	if err != nil {
		return // another node leads the partition
	}
	var removed int64
	list := p.log.Erased()
	p.update(func(w *window) {
		w.passErased(list, bounds.LogStart)
		removed = w.trim(bounds.LogStart)
	})
	p.noteLoss(removed, "logStart", bounds.LogStart)
}

// holds reports whether compaction is known to keep records until the group has finished them.
func (p *partition) holds(rules *config.ShareGroups) bool {
	return rules.Hold == config.HoldAlways || rules.Hold == config.HoldIfNew && p.holdsByDefault != nil && *p.holdsByDefault
}

// askHolds asks the coordinator whether compaction waits for the group, so that holds has a
// definite answer. The answer depends on the group's age, which only the coordinator knows.
func (p *partition) askHolds(ctx context.Context, rules *config.ShareGroups) error {
	if rules.Hold != config.HoldIfNew || p.holdsByDefault != nil {
		return nil
	}
	holds, err := p.service.opts.Holds(ctx, p.key)
	if err == nil {
		p.holdsByDefault = &holds
	}
	return err
}

// noteLoss reports unfinished offsets that were deleted, and that State.Dead already counts. The
// argument where goes into the log message.
func (p *partition) noteLoss(removed int64, where string, offset kafka.Offset) {
	if removed > 0 {
		p.service.report(p.key, p.log, func(ahead int64) (int64, int64) { return removed - ahead, max(0, ahead-removed) }, where, offset)
	}
}

// countAhead counts the unfinished offsets below end that compaction has removed from a log, and
// adds them to the share partition's Loss before any member reaches them.
func (s *Service) countAhead(ctx context.Context, key Key, l Log, state State, end kafka.Offset) error {
	scanner, e := scanner{codecs: s.opts.Codecs, findRemoved: true}, new(excerpt)
	var removed int64
	for from := state.Start(); from < end; from = e.end {
		read, err := l.Fetch(replica.FetchRequest{
			From: from, MaxBytes: readBytes, MinOneBatch: true, Isolation: replica.ReadUncommitted,
			LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch,
		})
		if err != nil {
			return err
		}
		scanner.erased = l.Erased()
		err = scanner.scan(e, plan{offsets: offsets{from, end}}, &read)
		read.Records.Release()
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		} else if e.end == from {
			return fmt.Errorf("offset %d cannot be read yet", from)
		}
		for _, r := range e.removed {
			removed += state.Lag(r.first, r.end)
		}
	}
	s.report(key, l, func(ahead int64) (int64, int64) { return removed - ahead, removed }, "compactedBelow", end)
	return nil
}

// report adds to a Loss. The function count is given Loss.ahead, and returns the number of offsets
// that were not reported before, and the new Loss.ahead.
func (s *Service) report(key Key, from Log, count func(ahead int64) (int64, int64), where string, offset kafka.Offset) {
	now := s.opts.Clock.Now()
	s.mu.Lock()
	s.forgetLossesLocked(now)
	l := cmp.Or(s.mu.losses[key], Loss{Key: key, First: now})
	var n int64
	if n, l.ahead = count(l.ahead); n > 0 {
		l.Offsets, l.Last = l.Offsets+n, now
	}
	if l.Offsets > 0 {
		s.mu.losses[key] = l
	}
	s.mu.Unlock()
	if n > 0 {
		s.counters.removed.Add(n)
		s.warn(key, from, "records were deleted before a share group finished them", "offsets", n, where, offset)
	}
}

func (s *Service) forgetLossesLocked(now time.Time) {
	maps.DeleteFunc(s.mu.losses, func(_ Key, l Loss) bool { return now.Sub(l.Last) >= LossesKept })
}

// Losses returns this node's share partitions whose unfinished records were deleted within the last
// LossesKept, sorted by partition and group.
func (s *Service) Losses() []Loss {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLossesLocked(s.opts.Clock.Now())
	return slices.SortedFunc(maps.Values(s.mu.losses), func(a, b Loss) int {
		return cmp.Or(a.Partition.Compare(b.Partition), cmp.Compare(a.Group, b.Group))
	})
}
