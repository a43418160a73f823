package backup

import (
	"cmp"
	"context"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/remote/history"
)

// Saved offsets must not be newer than saved records. Suppose that an application reads offset 41,
// writes its result to a partition on node 2, and then commits 42 on node 1. If node 1 saved that
// offset before node 2 had published the result, a restore would lose the result, and the group
// would never compute it again. So a node notes the offsets of its groups, waits until all nodes
// have published what they had at that moment, and only then puts these offsets into its reports.

// Records is the part of publish.Publisher that reports need.
type Records interface {
	// AwaitAll returns once the bucket has all records and transactions that the cluster had
	// acknowledged at a time. With hurry, the nodes do not wait for their next publish interval.
	AwaitAll(ctx context.Context, at time.Time, hurry bool) error
	// Saved returns the offset below which the bucket has all records of a partition that this node
	// leads in an epoch, and the lineage of its log. Each is zero if it is unknown.
	Saved(kafka.TopicPartition, kafka.LeaderEpoch) (kafka.Offset, history.Lineage)
}

// settled has the newest offsets that may be saved.
type settled struct {
	sync.Mutex
	records Records   // nil until SaveOffsets runs
	local   *Local    // only its groups count; nil if there are none yet
	at      time.Time // when local was noted, or the node has started
}

func (s *settled) get() (Records, *Local) {
	s.Lock()
	defer s.Unlock()
	return s.records, s.local
}

func (s *settled) set(local *Local, at, now time.Time) {
	s.Lock()
	defer s.Unlock()
	if !at.Before(s.at) || s.at.After(now) { // the clock may have been set back
		s.local, s.at = local, at
	}
}

// hurryMax limits how long a flush or a stop waits for the records that precede the newest offsets.
const hurryMax = 8 * time.Second

// offsetsWait reports whether offsets wait for records. Without publishing, they would wait for
// hours, until segments are closed.
func (s *Service) offsetsWait() bool {
	img := s.o.Store.Image()
	return s.PublishInterval() > 0 && img.Follows() == ""
}

// SaveOffsets saves the changed offsets of groups in each interval, until ctx ends.
func (s *Service) SaveOffsets(ctx context.Context, records Records) {
	s.settled.Lock()
	s.settled.records = records
	s.settled.Unlock()
	for ctx.Err() == nil {
		began := s.o.Clock.Now()
		if changed, _ := s.settle(ctx, false); changed { // it fails only when ctx ends
			_ = s.Exclusively(ctx, func() error { // the next Step repeats a failed report, and logs the error
				if err := s.Fenced(); err != nil {
					return err
				}
				return s.report(ctx, s.o.Store.Image().BucketDirectory())
			})
		}
		pause := time.Second // publishing may be turned on at any time
		if s.offsetsWait() {
			pause = s.interval() - s.o.Clock.Now().Sub(began).Abs()
		}
		clock.Sleep(ctx, s.o.Clock, max(pause, 0))
	}
}

// settle notes the current offsets, and returns once reports may have them.
func (s *Service) settle(ctx context.Context, hurry bool) (changed bool, err error) {
	records, last := s.settled.get()
	if records == nil || !s.offsetsWait() {
		return false, nil
	}
	began := s.o.Clock.Now()
	local, ok := s.o.Node.Report(ctx)
	if !ok {
		return false, nil
	}
	changed = len(local.Groups) > 0 && (last == nil || !sameBlocks(local.Groups, last.Groups))
	if changed {
		if err := records.AwaitAll(ctx, s.o.Clock.Now(), hurry); err != nil {
			return false, err
		}
	}
	s.settled.set(&local, began, s.o.Clock.Now())
	return changed, nil
}

// settleNow is settle for a flush or a stop. It leaves a third of their time for saving older
// offsets, and then fails with OFFSET_NOT_AVAILABLE.
func (s *Service) settleNow(ctx context.Context) error {
	limit := hurryMax
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)*2/3)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if _, err := s.settle(ctx, true); err != nil {
		return kafka.ErrOffsetNotAvailable.With("the offsets wait for earlier records: %v", err)
	}
	return nil
}

// settleGroups replaces the node's current groups by those that may be saved. It returns the value
// for Report.GroupsAt.
func (s *Service) settleGroups(local *Local, now time.Time) (groupsAt int64) {
	// The first report after a restore replaces one of the lost cluster. It must have the restored
	// offsets, whose records are in the bucket already.
	restored := s.reported.complete == 0 && s.o.Store.Image().IsSuccessor()
	if restored || !s.offsetsWait() || len(local.Groups) == 0 {
		s.settled.set(local, now, s.o.Clock.Now())
		return 0
	}
	s.settled.Lock()
	defer s.settled.Unlock()
	switch last := s.settled.local; {
	case last == nil: // keep the groups of the report from before the node's start
		local.Groups, local.Shards = nil, Shards{}
		local.Loaded = func(string) bool { return false }
		local.Elsewhere = local.Loaded // their new coordinators may be waiting, too
		return cmp.Or(s.reported.complete, wall.Stamp(s.o.Clock, s.settled.at))
	case sameBlocks(local.Groups, last.Groups):
		return 0
	default:
		local.Groups, local.Loaded, local.Shards = last.Groups, last.Loaded, last.Shards
		return wall.Stamp(s.o.Clock, s.settled.at)
	}
}
