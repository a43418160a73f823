package share

import (
	"time"

	"chronik/internal/base/clock"
)

// totals summarize the spans. They are cached until the window changes, because every waiting
// member asks for them.
type totals struct {
	locked, archiving, delayed, waiting int64 // offsets
	behindKey                           int64 // of waiting
	delayedRuns                         int
	backoffRuns                         int       // of delayedRuns
	deadline                            time.Time // of the first lock to end; zero without locks
	due                                 int64     // the end of the first delay; 0 without delays
	// wanted is the index of the first span to deliver or inspect, or the number of spans.
	wanted int
}

func (w *window) survey() *totals {
	t := &w.totals
	if w.surveyed {
		return t
	}
	*t, w.surveyed = totals{}, true
	w.markBehind()
	for i := range w.spans {
		switch s := &w.spans[i]; {
		case s.lock != nil:
			t.locked += s.Len()
			if t.deadline.IsZero() || s.lock.deadline.Before(t.deadline) {
				t.deadline = s.lock.deadline
			}
		case s.Cause != NoCause:
			t.archiving += s.Len()
		case w.delayed(s):
			t.delayed += s.Len()
			if t.delayedRuns++; !s.scheduled() {
				t.backoffRuns++
			}
			if t.due == 0 || s.NotBefore < t.due {
				t.due = s.NotBefore
			}
		default:
			t.waiting += s.Len()
			if s.behind {
				t.behindKey += s.Len()
			}
		}
	}
	for t.wanted < len(w.spans) && !w.deliverable(&w.spans[t.wanted]) && !w.inspectable(t.wanted) {
		t.wanted++
	}
	return t
}

// markBehind marks the records that must wait for their key.
func (w *window) markBehind() {
	if w.keys == nil && w.rules.OrderByKey {
		w.keys = make(map[uint64]struct{})
	}
	clear(w.keys)
	for _, k := range w.finishedKeys {
		w.keys[k.key] = struct{}{}
	}
	unknown := false
	for i := range w.spans {
		s := &w.spans[i]
		unknown = unknown || !s.inspected
		if s.behind = false; s.key != 0 {
			before := len(w.keys)
			w.keys[s.key] = struct{}{}
			s.behind = unknown || len(w.keys) == before
		}
	}
}

func (w *window) delayed(s *span) bool { return s.NotBefore > w.millis }

// deliverable reports whether a span can be delivered now. The survey must be current.
func (w *window) deliverable(s *span) bool {
	return s.free() && !w.delayed(s) && !s.behind && !w.needsInspection(s) && (s.Deliveries > 0 || w.locksLeft() > 0)
}

// locksLeft returns how many more records may be locked for their first delivery. The window's size
// alone is no limit: when a long delay ends, any number of records can become due.
func (w *window) locksLeft() int64 {
	if w.totals.backoffRuns >= MaxDelayedRuns {
		return 0
	}
	return int64(w.rules.MaxLocks) - w.totals.locked - w.totals.archiving
}

// inspects reports whether the group's settings require reading records, not just batch headers.
func (w *window) inspects() bool { return w.rules.OrderByKey || w.rules.NotBeforeHeader != "" }

func (w *window) needsInspection(s *span) bool {
	return !s.inspected && (w.rules.OrderByKey || w.timed(s) && !w.delayed(s))
}

// timed reports whether the not-before header applies to the span.
func (w *window) timed(s *span) bool {
	return w.rules.NotBeforeHeader != "" && s.Deliveries == 0 && s.free()
}

// spansLeft returns how many more spans inspection may create. It can create one for each record.
func (w *window) spansLeft() int { return MaxDelayedRuns + 2*w.rules.MaxLocks - len(w.spans) }

// inspectable reports whether a span needs inspection, and there is room for the resulting spans.
// The first span and spans that are due may exceed the limit, because delivering them frees room.
func (w *window) inspectable(i int) bool {
	s := &w.spans[i]
	if !w.needsInspection(s) {
		return false
	}
	left := w.spansLeft()
	return left > 0 || i == 0 || s.Len() == 1 || s.scheduled() && !w.delayed(s) && left > -w.rules.MaxLocks
}

// room returns how many more offsets the window may take, or the limit that it has reached. In
// Kafka's window, finished offsets after the start count, too. With delays or order they do not,
// because one record must not hold up all others.
func (w *window) room() (int64, Limit) {
	t := w.survey()
	used := int64(w.end - w.start())
	if w.inspects() || w.rules.Backoff > 0 {
		used = t.locked + t.archiving + t.waiting
	}
	switch {
	case t.delayedRuns >= MaxDelayedRuns:
		return 0, DelayedLimit
	case used >= int64(w.rules.MaxLocks):
		return 0, LocksLimit
	}
	return int64(w.rules.MaxLocks) - used, ""
}

// nextEvent returns the time until a lock or a delay ends.
func (w *window) nextEvent() (wait time.Duration, ok bool) {
	t := w.survey()
	if !t.deadline.IsZero() {
		wait, ok = t.deadline.Sub(w.now), true
	}
	if due := clock.Millis(t.due - w.millis); t.due != 0 && (!ok || due < wait) {
		return due, true
	}
	return wait, ok
}
