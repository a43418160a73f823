package share

import (
	"errors"
	"slices"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// compact removes the records at these offsets, and the batches that become empty.
func (r *rig) compact(removed ...kafka.Offset) {
	r.set(func() {
		var left []record.Batch
		for _, b := range r.batches {
			var filter record.Filter
			kept, _, err := filter.Apply(nil, b, &record.Keep{Empty: true, Horizon: record.NoTimestamp,
				Record: func(e *record.Entry) bool { return !slices.Contains(removed, e.Offset) }})
			if r.is(err, nil); record.Batch(kept).Count() > 0 {
				left = append(left, kept)
			}
		}
		r.batches = left
	})
}

func TestCompactedRecordsCountAsDead(t *testing.T) {
	for _, c := range []struct {
		old, ordered bool
		hold         config.Hold
		dead         int64
	}{
		{old: true, dead: 6}, {old: true, ordered: true, dead: 6}, {hold: config.HoldNever, dead: 6},
		{}, {old: true, hold: config.HoldAlways},
	} {
		withRig(t, func(r *rig) {
			r.set(func() { r.old, r.rules.Hold, r.rules.OrderByKey = c.old, c.hold, c.ordered })
			r.stored = State{End: 3, Runs: []Run{{First: 0, End: 2, Deliveries: 1}}}.AppendTo(nil)
			r.produce(4, 2, 4, 2)
			r.compact(1, 2, 4, 5, 7, 9, 11) // 2 was finished
			a := r.client("a")
			a.fetch(20)
			a.all(accept)
			r.elect()
			r.equal(r.client("b").fetch(20), "")
			r.equal(r.state(), State{End: 12, Dead: c.dead})
			r.equal(r.service.Stats().Removed, c.dead)
			r.equal(len(r.service.Losses()), min(c.dead, 1))
		})
	}
}

func TestCompactedRecordsAreReportedOnce(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set(func() { r.old = true })
		state := State{End: 3, Runs: []Run{{First: 0, End: 1}}}
		r.stored = state.AppendTo(nil)
		r.produce(4, 2, 4)
		r.compact(1, 3, 4, 5)
		for range 2 {
			r.is(r.service.countAhead(t.Context(), testKey, r, state, 10), nil)
			r.equal(r.service.Stats().Removed, 3)
		}
		r.compact(8)
		a := r.client("a")
		r.equal(a.fetch(20), "0-0#1 6-7#1 9-9#1")
		a.all(accept)
		r.equal(r.state(), State{End: 10, Dead: 4})
		r.equal(r.service.Stats().Removed, 4)
		r.equal(r.service.Losses()[0].Offsets, 4)
	})
}

func TestGapIsNotPassedWithoutTheCoordinator(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set(func() { r.old, r.holdsErr = true, errors.New("no coordinator") })
		r.produce(2, 2)
		r.compact(0, 1)
		a := r.client("a")
		r.equal(a.fetch(20), "")
		r.set(func() { r.holdsErr = nil })
		r.equal(a.fetch(20), "2-3#1")
		r.equal(r.service.Stats().Removed, 2)
	})
}

// A replica may have compacted the log before the retry, and lead it afterwards. The other gaps
// are older than the group, which holds retention.
func TestCompactedRetryIsALoss(t *testing.T) {
	withRig(t, func(r *rig) {
		r.produce(3, 3)
		r.stored = State{End: 3}.AppendTo(nil)
		r.equal(r.redeliver(letter(0, 0), letter(1, 0)), "[redelivered redelivered]")
		r.compact(1, 4)
		r.elect()
		r.client("a").fetch(9)
		r.equal(r.service.Stats().Removed, 1)
	})
}

func TestErasedRecordsAreNoLoss(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set(func() {
			r.old, r.erased = true, erased.ListOf(erased.Range{From: 3, End: 6}, erased.Range{From: 8, End: 9})
		})
		r.stored = State{}.AppendTo(nil)
		r.produce(4, 2, 4)
		r.compact(2, 3, 4, 5, 8) // only the first is lost
		r.is(r.service.countAhead(t.Context(), testKey, r, State{}, 10), nil)
		a := r.client("a")
		r.equal(a.fetch(20), "0-1#1 6-7#1 9-9#1")
		a.all(accept)
		r.equal(r.state(), State{End: 10, Dead: 1})
		r.equal(r.service.Stats().Removed, 1)
	})
}

func TestErasedRecordsBelowTheStartAreNoLoss(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set(func() { r.erased = erased.ListOf(erased.Range{From: 1, End: 2}, erased.Range{From: 4, End: 7}) })
		r.stored = State{End: 3, Runs: []Run{{First: 0, End: 2}}}.AppendTo(nil)
		r.produce(4, 2, 1, 3)
		r.compact(1, 4, 5, 6)
		r.set(func() { r.start = 6 }) // only 0 and 3 are lost
		a := r.client("a")
		r.equal(a.fetch(20), "7-9#1")
		a.all(accept)
		r.equal(r.state(), State{End: 10, Dead: 2})
		r.equal(r.service.Stats().Removed, 2)
	})
}

// A group that holds compaction back expects no gap inside a batch.
func TestErasedRecordsAreNotAcquired(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set(func() { r.rules.Hold, r.erased = config.HoldAlways, erased.ListOf(erased.Range{From: 1, End: 2}) })
		r.stored = State{}.AppendTo(nil)
		r.produce(4)
		r.compact(1)
		r.equal(r.client("a").fetch(20), "0-0#1 2-3#1")
	})
}
