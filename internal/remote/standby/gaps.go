package standby

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/history"
	"chronik/internal/remote/recall"
	"chronik/internal/remote/restore"
	"chronik/internal/storage/log"
)

// A missing or damaged object costs only its own records. During a promotion, a log that cannot
// continue first looks for its next records in the older packs, which repeat the last segments. If
// they are nowhere, it leaves a gap, and continues with the next intact records. Some gaps need an
// operator's consent (consent.go).

// losses is what a reader knows about lost objects.
type losses struct {
	since   time.Time // when the promotion first met a segment object that it cannot read
	skipped map[kafka.TopicPartition]history.Ranges
	// watched is true for the logs that had skipped nothing when this reader first saw them.
	watched map[kafka.TopicPartition]bool

	beyondCut map[string]bool                       // topics whose logs or segment objects have commits that the cut lacks
	searched  map[kafka.TopicPartition]bool         // logs that were searched for such commits
	unmarked  map[kafka.TopicPartition]kafka.Offset // the ends of those in which the search met no abort marker
	offline   map[kafka.TopicPartition]backup.Log   // see backup.Cut.Offline
}

func newLosses() losses {
	return losses{
		skipped: map[kafka.TopicPartition]history.Ranges{},
		watched: map[kafka.TopicPartition]bool{}, beyondCut: map[string]bool{}, searched: map[kafka.TopicPartition]bool{},
		unmarked: map[kafka.TopicPartition]kafka.Offset{},
	}
}

// afterGap reports whether a log ends with a gap, whose leader epochs it lacks.
func (l *losses) afterGap(p *led) bool {
	gaps := l.skipped[p.ID()]
	return len(gaps) > 0 && gaps[len(gaps)-1].End == p.LogEnd()
}

func (l *losses) note(p *led, from, to kafka.Offset) {
	l.skipped[p.ID()] = l.skipped[p.ID()].With(from, to)
}

// list returns NodeStatus.Skipped.
func (l *losses) list() (all []restore.Objects) {
	for _, id := range slices.SortedFunc(maps.Keys(l.skipped), kafka.TopicPartition.Compare) {
		for _, x := range l.skipped[id] {
			all = append(all, restore.Objects{Topic: id.Topic.Hex(), Partition: id.Partition, From: x.Start, To: x.End})
		}
	}
	return all
}

// passLosses lets the logs continue that are stalled at a lost object. It returns errAgain if that
// takes a survey of the packs first.
func (r *reader) passLosses(all map[kafka.TopicPartition]*led) error {
	for _, p := range all {
		r.surveys = r.surveys || r.usable(p) && r.mayLack(p)
	}
	if r.outdated || r.surveys && !r.surveyed {
		return errAgain
	}
	for _, id := range slices.SortedFunc(maps.Keys(all), kafka.TopicPartition.Compare) {
		if err := r.passLoss(all[id]); err != nil {
			r.failed(all[id], err)
		}
	}
	return nil
}

// mayLack reports whether older packs may have records that a log lacks. A node that does not know
// the log's end claims one more offset.
func (r *reader) mayLack(p *led) bool {
	if p.ahead {
		return p.unreadable != nil
	}
	f := r.chosen.Facts(p.ID())
	unstated := p.claim.HighWatermark > max(p.claim.End+1, p.LogEnd())
	cutOff := f.Loss > max(f.Kept, p.LastEpoch())
	return p.behind() || unstated || cutOff || len(f.Takeovers) > 0
}

// passLoss takes one step for a log that is stalled.
func (r *reader) passLoss(p *led) error {
	if !r.usable(p) {
		return nil
	}
	plan, end := r.plan(p), p.LogEnd()
	p.claim.End = max(p.claim.End, plan.End)
	next := plan.Records.Next(end)
	switch {
	case p.ahead && (p.unreadable == nil || p.unreadable.End <= end):
		return nil
	case p.ahead && plan.Continues(end):
		return r.passSegment(p, plan, p.unreadable.End)
	case p.ahead:
		return r.passSegment(p, plan, min(next, p.unreadable.End))
	case plan.Continues(end), next >= plan.End:
		// Packs beyond the planned end are no evidence of a loss. They may wait for a copy that was
		// not finished, without which a compacted log would have the wrong state.
		return nil
	}
	delete(r.late, p.ID()) // more records follow
	if !r.mayLose(p, next) {
		return nil
	}
	return r.skip(p, plan, next)
}

// passSegment skips unreadable records of a log's copy. Unlike the promotion's packs, whose list is
// fixed, segment objects may still arrive in a replicated bucket, so it first waits for missingFor.
func (r *reader) passSegment(p *led, plan *history.Plan, next kafka.Offset) error {
	now := r.s.o.Clock.Now()
	if r.losses.since.IsZero() {
		r.losses.since = now
	}
	if !r.isDamaged(fmt.Sprint(p.unreadable.Key, "@", p.LogEnd())) || now.Sub(r.losses.since) <= missingFor {
		p.waits = fmt.Sprintf("%v; its records are skipped unless it arrives within a minute", p.unreadable)
		return nil
	}
	if !r.mayLose(p, next) {
		return nil
	}
	r.lost = append(r.lost, p.unreadable.Key)
	return r.skip(p, plan, next)
}

// skip continues a log at a later offset. It aborts the open transactions, with markers in the gap:
// their own markers may be lost, and a producer's next commit would then include aborted records.
// A gap with too few offsets for these markers grows by whole batches.
func (r *reader) skip(p *led, plan *history.Plan, to kafka.Offset) error {
	producers, err := p.Producers()
	if err != nil {
		return err
	}
	gap := log.CompactedRange{From: p.LogEnd()}
	at := gap.From
	epochAt := func(offset kafka.Offset) kafka.LeaderEpoch {
		return max(p.LastEpoch(), plan.Lineage.EpochForOffset(offset), 0)
	}
	for _, t := range producers {
		if t.TransactionStart == kafka.NoOffset {
			continue
		}
		r.aborted[p.Topic()] = true
		marker := newMarker(t.Producer, record.ControlAbort, at, epochAt(at), r.s.o.Clock.Now().UnixMilli())
		gap.Batches = append(gap.Batches, marker...)
		at++
	}
	gap.Next = max(to, at)
	gap.Epochs = epochsIn(plan, p, gap.Next)
	if at < to && to >= p.claim.End { // the log may end here
		gap.Batches = append(gap.Batches, recall.Placeholder(to-1, epochAt(to-1), r.s.o.Clock.Now().UnixMilli())...)
	}
	if err := p.feed().Append(gap); err != nil {
		return err
	}
	r.s.o.Logger.Error("skipping records that cannot be read from the backup", "topic", p.Topic(), "partition", p.ID().Partition,
		"from", int64(gap.From), "to", int64(gap.Next-1))
	r.losses.note(p, gap.From, gap.Next)
	if r.decided.states {
		r.partial[p.Topic()] = true
	}
	return nil
}
