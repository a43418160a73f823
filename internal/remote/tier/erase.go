package tier

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// Objects never change, so a log's copy in the bucket (copy.go) still has records that compaction
// has removed, and deleted records that share an object with live ones. Such a copy is stale, and a
// rewrite erases these records. After a deletion, the rewrite replaces only the first object.
//
// The rewrite is due when the copy's first object is an hour old. Suppose that the copy was
// rewritten at 12:00, and compaction removes a value at 12:10 and another at 12:50. One rewrite at
// 13:00 erases both. The time comes from the bucket, so restarts and elections do not postpone it.

// eraseInterval is the shortest time between two rewrites of a stale copy.
const eraseInterval = time.Hour

// staleness is what a leader knows about removed records in its log's copy.
type staleness struct {
	of        copyState // the other fields hold while this is unchanged
	since     time.Time // when the copy was first found stale; zero if it is not
	due       time.Time
	first     string // the key of the first object
	compacted bool   // compaction has removed records; otherwise only the first object is stale
}

// copyState has everything that can make a copy stale, so that idle partitions cost no requests.
type copyState struct {
	generation int32
	start      kafka.Offset
	keeps      bool         // deleted records are still restorable
	cleaned    kafka.Offset // the end of the last finished compaction; 0 if there is none
	shrunk     bool         // the log is smaller than its copy
}

// planErasure completes w to a rewrite that erases removed records, or returns nil if none is due.
func (r *pass) planErasure(ctx context.Context, tier metadata.Tier, w *rewrite) (*rewrite, error) {
	if err := r.examine(ctx, tier); err != nil {
		return nil, err
	}
	if r.stale.since.IsZero() {
		r.fresh = r.began
	}
	if r.stale.since.IsZero() || r.m.now().Before(r.stale.due) && !r.erasing {
		r.erased = r.asked
		return nil, nil
	}
	w.why = "the backup has records that the log has removed"
	if r.stale.compacted || mayBeCompacted(r.p, r.log) {
		return w, nil
	}
	m, err := r.m.objectsIn(ctx, r.id, tier, r.p.LocalStart(), tier.End)
	if err != nil {
		return nil, err
	}
	if len(m.Objects) > 1 {
		w.rest = m.Objects[1:]
	}
	return w, nil
}

// examine updates r.stale.
func (r *pass) examine(ctx context.Context, tier metadata.Tier) error {
	if !tier.Copy || tier.Empty() {
		r.stale = staleness{}
		return nil
	}
	state := copyState{generation: tier.Generation, start: tier.Start, keeps: tier.Restorable > 0}
	compacted, cleaned := r.compacted(), r.log.FirstDirty()
	if compacted > 0 && cleaned > r.p.LocalStart() {
		state.cleaned = cleaned
	}
	// The size shows compaction by an earlier leader, from which this node has replicated. Do not
	// compare it while compaction is running, because the rewrite would interrupt that.
	if mayBeCompacted(r.p, r.log) && compacted <= max(cleaned, r.log.DeletesRemovedBelow()) {
		state.shrunk = r.sizeBelow(tier.End) < tier.Bytes
	}
	if state == r.stale.of {
		return nil
	}
	m, err := r.m.objectsIn(ctx, r.id, tier, tier.Start, tier.Start+1)
	if err != nil || len(m.Objects) == 0 {
		return err
	}
	first := m.Objects[0]
	found := staleness{of: state, compacted: state.shrunk || state.cleaned > m.Compacted, first: first.Key}
	switch {
	case !found.compacted && (first.Start == tier.Start || state.keeps):
	case !r.stale.since.IsZero() && (r.stale.compacted || r.stale.first == first.Key):
		found.since = r.stale.since
		found.due = r.stale.due
	default:
		info, err := r.m.o.Bucket.Stat(ctx, first.Key)
		if err != nil && !errors.Is(err, bucket.ErrNotFound) {
			return err
		}
		found.since = r.m.now()
		found.due = earlier(info.Modified, found.since).Add(eraseInterval)
	}
	r.stale = found
	return nil
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// before shortens a segment to the records before the objects in rest. An earlier leader's objects
// may begin in the middle of this node's segments.
func (r *pass) before(s log.Sealed, rest []format.Object) (log.Sealed, error) {
	if len(rest) == 0 || s.End <= rest[0].Start {
		return s, nil
	}
	tail, ok, err := r.log.SealedFrom(rest[0].Start)
	if err == nil && !ok {
		err = fmt.Errorf("no closed segment has offset %d", rest[0].Start)
	}
	s.End = tail.Start
	s.Bytes -= tail.Bytes
	return s, err
}

// sweepEmptied has the objects of a tier deleted after DeleteRecords has emptied it. Retention does
// not find them, because the manifest of an empty tier is never read.
func (r *pass) sweepEmptied(tier metadata.Tier) {
	if tier.Empty() && tier.Objects > 0 && tier.Manifest != r.emptied {
		r.emptied = tier.Manifest
		r.sweepAt = r.m.now()
	}
}

// mayBeStale reports whether a partition has a copy, and may have removed records.
func mayBeStale(p Partition) bool {
	if !p.Config().Copied {
		return false
	}
	l, err := p.Log() // the next pass reports an error
	return err != nil || p.LocalStart() > 0 || mayBeCompacted(p, l)
}

// erase rewrites the copy of a partition that this node leads, if it is stale, and waits for that.
func (m *Manager) erase(ctx context.Context, id kafka.TopicPartition) error {
	p, epoch := m.led(id)
	if p != nil && !mayBeStale(p) {
		return nil
	}
	m.mu.Lock()
	t := m.mu.tasks[id]
	m.mu.Unlock()
	moved := kafka.ErrNotLeaderOrFollower.With("the leader of %s has changed", id)
	if p == nil || t == nil || t.epoch != epoch {
		return moved
	}
	for asked := t.erasuresAsked.Add(1); t.erasuresDone.Load() < asked; {
		if _, now, led := p.Leader(); !led || now != epoch {
			return moved
		}
		if status := m.hurry(id); !clock.Sleep(ctx, m.o.Clock, flushPoll) {
			return kafka.ErrRequestTimedOut.With("%s-%d is uploaded, but its backup may still have compacted or deleted records; %s",
				p.Topic(), id.Partition, status.reason())
		}
	}
	return nil
}

// waitingSince returns since when objects of the partition await their deletion; zero if none do.
func (p *progress) waitingSince() time.Time {
	oldest := coverage.Backlog{Since: p.stale.since}
	if len(p.retired) > 0 {
		oldest = oldest.Or(coverage.Backlog{Since: p.retired[0].until})
	}
	return oldest.Since
}

// Backlog describes the oldest objects that this node has to delete or replace, because they have
// deleted records. It visits every partition.
func (m *Manager) Backlog() coverage.Backlog {
	m.mu.Lock()
	defer m.mu.Unlock()
	oldest := m.mu.dropping
	for id, t := range m.mu.tasks {
		if t.waiting.IsZero() || !oldest.Since.IsZero() && !t.waiting.Before(oldest.Since) {
			continue
		}
		why := "its objects wait for an upload or a backup of the metadata"
		if t.status.Err != nil {
			why = t.status.Err.Error()
		}
		oldest = coverage.Backlog{Since: t.waiting, Why: fmt.Sprintf("%s/%d: %s", t.p.Topic(), id.Partition, why)}
	}
	return oldest
}
