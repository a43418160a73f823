package log

import (
	"slices"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// This file asserts the invariants in doc.go; segment_order.go has those of the list of segments.
// Recovery is exempt: it applies what the disk has, and answers contradictions with errors.

// inOrderLocked reports whether the offsets of the log fit together: its start, its synced end and
// its last leader epoch are not above its end, which is also that of the active segment.
func (l *Log) inOrderLocked() bool {
	m, s := &l.mu, l.activeLocked()
	if m.recovering || (s != nil && s.end != m.end) {
		return false
	}
	return max(m.logStart, m.synced.EndOffset, m.epochs.last().Offset) <= m.end
}

// assertInOrderLocked ends a change. was is the result of inOrderLocked before it, because damaged
// files can put a log out of order without a bug.
func (l *Log) assertInOrderLocked(was bool, change string) {
	if was && !l.inOrderLocked() {
		invariant.Report("after %s, %s has the offsets %d to %d, is synced below %d, and its last epoch begins at %d",
			change, l.o.Name, l.mu.logStart, l.mu.end-1, l.mu.synced.EndOffset, l.mu.epochs.last().Offset)
	}
}

// assertAppendsLocked refuses the batches in l.w unless they get new offsets, in the active
// segment, and in a leader epoch that is not older than the log's (invariants 2 and 24).
func (l *Log) assertAppendsLocked(s *segment, p *Placement) error {
	if l.mu.recovering {
		return nil
	}
	if p.BaseOffset < max(l.mu.end, s.base) || p.EndOffset <= p.BaseOffset {
		return invariant.Broken("%s ends at offset %d in the segment at %d, but would append the offsets %d to %d",
			l.o.Name, l.mu.end, s.base, p.BaseOffset, p.EndOffset-1)
	}
	if epoch, last := l.w.batches[0].LeaderEpoch(), l.mu.epochs.last().Epoch; epoch < last {
		return invariant.Broken("%s is in leader epoch %d, but would append a batch of epoch %d", l.o.Name, last, epoch)
	}
	return nil
}

// assertProducer refuses a leader's batch that its producer's stored state rules out: one of a
// fenced epoch, or a client's second copy (invariants 9 and 10). A follower must store whatever
// its leader has.
func (l *Log) assertProducer(b record.Batch, m *marker, origin record.Origin) error {
	if !b.HasProducerID() || (b.Control() && m == nil) {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch p := l.mu.producers.byID[b.ProducerID()]; {
	case p == nil:
	case b.ProducerEpoch() < p.epoch:
		return invariant.Broken("%s would append a batch of producer %d with epoch %d, which epoch %d has fenced",
			l.o.Name, b.ProducerID(), b.ProducerEpoch(), p.epoch)
	case origin.IsClient() && p.duplicate(b) != nil:
		return invariant.Broken("%s would append sequence number %d of producer %d again",
			l.o.Name, b.BaseSequence(), b.ProducerID())
	}
	return nil
}

// assertAbortsLocked is called before a transaction is added to a segment's index, which readers
// search by the offsets of the markers (invariant 12).
func (l *Log) assertAbortsLocked(s *segment, marker kafka.Offset) {
	if n := len(s.aborted); n > 0 && !l.mu.recovering && s.aborted[n-1].LastOffset >= marker {
		invariant.Report("in %s, the abort marker at offset %d follows that at %d",
			l.o.Name, marker, s.aborted[n-1].LastOffset)
	}
}

// assertCutsLocked refuses a truncation in a segment that has left the log, which would remove all
// others, and one outside the log's offsets.
func (l *Log) assertCutsLocked(at place) error {
	if !slices.Contains(l.mu.segments, at.s) || at.offset < l.mu.logStart || at.offset > l.mu.end {
		return invariant.Broken("%s has the offsets %d to %d, but would be cut at %d, in a segment at %d",
			l.o.Name, l.mu.logStart, l.mu.end-1, at.offset, at.s.base)
	}
	return nil
}

// assertUnused refuses to delete the files of a segment that has records of the log.
func (l *Log) assertUnused(s *segment) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := l.segmentIndexLocked(s.base); i >= 0 && l.mu.segments[i] == s && s.size > 0 {
		return invariant.Broken("the segment of %s at offset %d would be deleted while it is in use", l.o.Name, s.base)
	}
	return nil
}

// assertCompacted refuses a compacted batch that differs from the original by more than the
// records that it has lost (invariant 18).
func (c *cleaner) assertCompacted(from, to record.Batch) error {
	offsets := to.BaseOffset() == from.BaseOffset() && to.LastOffset() == from.LastOffset()
	writer := to.LeaderEpoch() == from.LeaderEpoch() && to.ProducerID() == from.ProducerID()
	if !offsets || !writer || to.Count() > from.Count() {
		return invariant.Broken("in %s, compaction would turn %d records at the offsets %d to %d into %d at %d to %d",
			c.l.o.Name, from.Count(), from.BaseOffset(), from.LastOffset(),
			to.Count(), to.BaseOffset(), to.LastOffset())
	}
	return nil
}

// assertReplaces refuses to replace segments whose records may still be truncated, or that
// recovery would replay.
func (c *cleaner) assertReplaces(end kafka.Offset) error {
	if end > min(c.o.Committed, c.o.Durable.EndOffset) {
		return invariant.Broken("%s would be compacted below %d, but is committed below %d and checkpointed below %d",
			c.l.o.Name, end, c.o.Committed, c.o.Durable.EndOffset)
	}
	return nil
}
