package share

import (
	"slices"

	"chronik/internal/base/kafka"
)

// MaxRetriedRuns limits the ranges ([Run]) of retried records of a share partition, because its
// state must fit into one record.
const MaxRetriedRuns = 10_000

// lane sums up either the retried spans of a window or the others. Each lane has the window's
// limits to itself. Otherwise one retried record, a million offsets back, would fill the window and
// stop all new records.
type lane struct {
	start       kafka.Offset // the first offset, or the window's end if there is none
	open        kafka.Offset // like start, but after the leading spans that wait for dead letters
	leading     int64        // the offsets in those spans
	spans       int
	held        int64 // the offsets that are locked or wait for their dead letters
	waiting     int64 // the offsets that are neither held nor delayed
	delayedRuns int
	backoffRuns int // how many of delayedRuns are due to a backoff
}

func (w *window) laneOf(s *span) *lane {
	if s.Retry > 0 {
		return &w.totals.retried
	}
	return &w.totals.fresh
}

func (w *window) hasRetried() bool {
	for i := range w.spans {
		if w.spans[i].Retry > 0 {
			return true
		}
	}
	return false
}

// retriedIn returns the parts of the ranges that belong to retried spans.
func (w *window) retriedIn(ranges []offsets) (parts []offsets) {
	for _, r := range ranges {
		for i := w.search(r.first); i < len(w.spans) && w.spans[i].First < r.end; i++ {
			if s := &w.spans[i]; s.Retry > 0 {
				parts = append(parts, offsets{max(r.first, s.First), min(r.end, s.End)})
			}
		}
	}
	return parts
}

// redeliver makes the records of r's letters unfinished again. outcomes has Redelivered for each
// letter whose record may be delivered, and is corrected to what has happened.
func (w *window) redeliver(r *Redelivery, outcomes []Outcome) error {
	if w.retries.Writer.fences(r.Writer) {
		return kafka.ErrProducerFenced.With("a later retry has changed the state of the group")
	}
	w.retries.Writer = r.Writer
	w.version++
	forget := setOf(r.Forget)
	w.retries.drop(func(r Receipt) bool { return forget[r] })
	known := setOf(w.retries.Receipts)
	room := MaxRetriedRuns - w.survey().retried.spans
	last := Receipt{Offset: kafka.NoOffset} // the last letter that was admitted
	for i, l := range r.Letters {
		joins := last.Offset >= 0 && l.Offset == last.Offset+1 && l.Retry == last.Retry
		switch {
		case known[l.Receipt]:
			outcomes[i] = Redelivered
		case outcomes[i] != Redelivered:
		case room <= 0 && !joins:
			outcomes[i] = Full
		case !w.reopen(l.Offset, l.Retry+1):
			outcomes[i] = Busy
		default:
			if !joins {
				room--
			}
			last = l.Receipt
			w.retries.add(l.Receipt)
		}
	}
	w.sweep()
	return nil
}

// reopen makes an offset unfinished, with no deliveries. It returns false while the record still
// waits for its dead letter, whose commit would finish it.
//
// The offset may be unfinished already, after a reset or a restore. The record is then delivered
// only once, but still gets the retry number, so that its next letter does not look like a
// repetition of the last.
func (w *window) reopen(offset kafka.Offset, retry int32) bool {
	if offset >= w.end {
		w.spans = append(w.spans, span{Run: Run{First: w.end, End: offset + 1}})
		w.end = offset + 1
	}
	run := Run{First: offset, End: offset + 1, NotBefore: w.millis, Retry: retry}
	if i := w.search(offset); i == len(w.spans) || w.spans[i].First > offset {
		w.spans = slices.Insert(w.spans, i, span{Run: run})
		return true
	}
	s := &w.within(offset, offset+1)[0]
	run.Retry = max(run.Retry, s.Retry)
	switch {
	case s.Cause != NoCause:
		return false
	case s.lock != nil:
		s.Retry = run.Retry
		s.Deliveries = 1
	default:
		*s = span{Run: run, key: s.key, inspected: s.inspected}
	}
	return true
}

// undelivered reports whether an offset is unfinished, and waits for its first delivery.
func (w *window) undelivered(offset kafka.Offset) bool {
	i := w.search(offset)
	return i < len(w.spans) && w.spans[i].First <= offset && w.spans[i].Deliveries == 0
}

// voidReceipts is called for unfinished records that the log no longer has. A retry that has not
// committed its position yet then treats their letters like others without an original.
func (w *window) voidReceipts(s *span) {
	if s.Retry > 0 {
		w.retries.drop(func(r Receipt) bool { return s.First <= r.Offset && r.Offset < s.End })
	}
}
