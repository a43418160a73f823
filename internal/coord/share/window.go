package share

import (
	"slices"
	"sort"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
)

// window holds the unfinished offsets of a share partition. All of them are below end, the next
// offset to take from the log.
//
// A consumer group's progress is one offset, but members of a queue finish records in any order.
// Suppose that member A locks 100 to 109 and B locks 110 to 119. B accepts all of its records,
// while A releases 104 and accepts the rest. The window is then one span, [104, 105), with one
// delivery, and end is 120. An offset below end that is in no span is finished. Neighbours with the
// same history share a span, so the state grows with the number of holes, not of records.
//
// Locks are not stored. After a failover the next leader has the same spans without locks, and
// delivers them again; an interrupted delivery does not count against the delivery limit.
type window struct {
	rules      config.ShareGroups
	now        time.Time
	millis     int64         // the current time by wall.Now, in milliseconds since 1970
	correction time.Duration // the difference between the two; see wall.Correction
	counters   *counters

	spans []span // ascending
	end   kafka.Offset
	dead  int64
	// retries is State.Retries.
	retries Retries
	// version counts the changes that must be stored; stored is the last committed one.
	version, stored uint64
	// finishedKeys are the keys of finished records whose version is not stored yet. Later records
	// with these keys must wait: after a failover the finished record would be delivered again, out
	// of order.
	finishedKeys []finishedKey
	// overrun is the size of the largest recent multi-record delivery whose lock expired, and
	// overrunAt is when the last one expired.
	overrun   int64
	overrunAt time.Time
	revoked   []revoked // ascending
	// otherAcks counts the acknowledgements that release, reject or renew; see Status.OtherAcks.
	otherAcks int64

	surveyed         bool // each span's field behind, and totals, are up to date; see survey
	totals           totals
	keys, lockedKeys map[uint64]struct{} // scratch memory for survey
	spare            []span              // scratch memory for splitAll
}

// span is a Run plus the state that only the leader has, such as its lock.
type span struct {
	Run
	lock *lock
	key  uint64 // hash of the key of a single record; 0 if no order per key applies to the span
	// latest is the highest not-before time in a delayed span that more records may still join;
	// otherwise 0.
	latest int64
	// due is when the last delay of the first record ended; 0 if none is known. Unlike NotBefore,
	// it outlasts the delivery. It only serves to report the record's age.
	due int64
	// cohort is the number of records that were delivered together with these in their first
	// delivery; see isolate.
	cohort int32
	// inspected is set once the record's key and not-before header have been read.
	inspected bool
	// distant is set if the not-before time was more than MaxDelay ahead. Such a record begins a
	// span, so that the state shows its time.
	distant bool
	// behind is set if an earlier unfinished record has, or may have, the same key.
	behind bool
}

// free reports whether the span waits for a delivery.
func (s *span) free() bool { return s.lock == nil && s.Cause == NoCause }

// scheduled reports whether NotBefore is from a header. Later records of such a run may have later
// times, so the run is inspected again when it is due.
func (r Run) scheduled() bool { return r.NotBefore != 0 && r.Deliveries == 0 && r.Retry == 0 }

// member identifies the holder of locks. A session that replaces another one keeps its member, and
// so its locks.
type member struct{ id string }

// lock is shared by the spans of one delivery, and does not change after it.
type lock struct {
	member             *member
	acquired, deadline time.Time
	records            int64 // a lower bound of the records that the same fetch delivered
}

type finishedKey struct{ key, version uint64 }

func newWindow(s State, rules config.ShareGroups, now time.Time, c *counters) *window {
	w := &window{rules: rules, end: s.End, dead: s.Dead, counters: c, spans: make([]span, len(s.Runs))}
	w.retries = s.Retries.clone()
	for i, r := range s.Runs {
		w.spans[i] = span{Run: r, cohort: int32(min(r.Len(), int64(rules.MaxLocks)))}
	}
	w.advance(now)
	w.liftDelays()
	return w
}

// state returns the durable part of the window. A delivery in progress is not counted.
func (w *window) state() State {
	state := State{End: w.end, Dead: w.dead, Retries: w.retries.clone()}
	for i := range w.spans {
		r := w.spans[i].Run
		if w.spans[i].lock != nil {
			r.Deliveries--
		}
		if n := len(state.Runs); n > 0 && !r.scheduled() && state.Runs[n-1].continuedBy(r) {
			state.Runs[n-1].End = r.End
		} else {
			state.Runs = append(state.Runs, r)
		}
	}
	return state
}

func (r Run) continuedBy(next Run) bool {
	return r.End == next.First && r.NotBefore == next.NotBefore && r.Deliveries == next.Deliveries &&
		r.Cause == next.Cause && r.Retry == next.Retry
}

// committed records that the coordinator has committed a version.
func (w *window) committed(version uint64) {
	w.stored = max(w.stored, version)
	if len(w.finishedKeys) > 0 {
		w.finishedKeys = slices.DeleteFunc(w.finishedKeys, func(k finishedKey) bool { return k.version <= w.stored })
		w.surveyed = false
	}
}

// configure applies the group's current settings.
func (w *window) configure(rules config.ShareGroups) {
	if rules == w.rules {
		return
	}
	for i := range w.spans {
		s := &w.spans[i]
		if rules.OrderByKey != w.rules.OrderByKey {
			s.inspected, s.key, s.latest = false, 0, 0
		}
		if rules.NotBeforeHeader != w.rules.NotBeforeHeader && s.Deliveries == 0 && s.Retry == 0 {
			s.inspected, s.NotBefore, s.latest = false, 0, 0
		}
	}
	if rules.MaxRecords != w.rules.MaxRecords || rules.LockDuration != w.rules.LockDuration {
		w.overrun = 0
	}
	w.rules = rules
	w.version++
	w.liftDelays()
}

// liftDelays ends or shortens the records' delays that the group's settings no longer call for.
func (w *window) liftDelays() {
	for i := range w.spans {
		s := &w.spans[i]
		before := s.NotBefore
		switch {
		case s.Deliveries > 0:
			s.NotBefore = min(s.NotBefore, w.retryTime(s.Deliveries))
		case s.Retry > 0: // the last leader's clock may have been ahead
			s.NotBefore = min(s.NotBefore, w.millis)
		case w.rules.NotBeforeHeader == "":
			s.NotBefore = 0
		}
		if s.NotBefore != before {
			w.version++
		}
	}
	w.surveyed = false
}

// advance sets the time, and ends the locks and delays that have run out.
func (w *window) advance(now time.Time) {
	w.now = now
	w.millis = now.Add(w.correction).UnixMilli()
	if wait, ok := w.nextEvent(); !ok || wait > 0 {
		return
	}
	for i := range w.spans {
		if s := &w.spans[i]; s.lock != nil && !now.Before(s.lock.deadline) {
			w.counters.expired.Add(s.Len())
			if s.lock.records > 1 {
				w.overrun, w.overrunAt = max(w.recentOverrun(now), s.lock.records), now
			}
			w.release(s, LockExpired)
		}
	}
	w.sweep()
}

// overrunKept is how long Status reports an expired lock on several records (Status.Overrun), in
// multiples of the lock duration.
const overrunKept = 10

func (w *window) recentOverrun(now time.Time) int64 {
	if now.Sub(w.overrunAt) >= overrunKept*w.rules.LockDuration {
		return 0
	}
	return w.overrun
}

func (w *window) start() kafka.Offset {
	if len(w.spans) > 0 {
		return w.spans[0].First
	}
	return w.end
}

// search returns the index of the first span that ends after the offset.
func (w *window) search(offset kafka.Offset) int {
	return sort.Search(len(w.spans), func(i int) bool { return w.spans[i].End > offset })
}

// split divides the span that contains offset, so that a span begins there, and returns the result
// of search.
func (w *window) split(offset kafka.Offset) int {
	i := w.search(offset)
	if i == len(w.spans) || w.spans[i].First >= offset {
		return i
	}
	w.spans = slices.Insert(w.spans, i, w.spans[i])
	w.spans[i].End, w.spans[i+1].First = offset, offset
	return i + 1
}

// within returns the spans from first to end. They are valid until the next split or sweep.
func (w *window) within(first, end kafka.Offset) []span {
	if first >= end {
		return nil
	}
	i := w.split(first)
	j := w.split(end)
	return w.spans[i:j]
}

// finish marks a span as finished by emptying it. The caller must call sweep afterwards.
func (w *window) finish(s *span) {
	w.version++
	if s.key != 0 {
		w.finishedKeys = append(w.finishedKeys, finishedKey{s.key, w.version})
	}
	*s = span{Run: Run{First: s.End, End: s.End}}
}

// sweep removes finished spans, and joins equal neighbours.
func (w *window) sweep() {
	kept := w.spans[:0]
	for i := range w.spans {
		kept = appendSpan(kept, &w.spans[i])
	}
	clear(w.spans[len(kept):])
	w.spans, w.surveyed = kept, false
}

func appendSpan(spans []span, s *span) []span {
	if s.Len() == 0 || len(spans) > 0 && spans[len(spans)-1].join(s) {
		return spans
	}
	return append(spans, *s)
}

// scheduleSlack is how much earlier than its predecessors a record's not-before time may be for it
// to join their span, in milliseconds. The record is then late by up to that much. Without slack,
// records with the same delay would form many spans, because their producers' clocks and buffers
// differ.
const scheduleSlack = 1000

// join extends s by the next span if nothing distinguishes them, and reports whether it did.
func (s *span) join(next *span) bool {
	if s.End != next.First || s.key != 0 || next.key != 0 || s.inspected != next.inspected {
		return false
	}
	if s.scheduled() {
		if s.latest == 0 || next.latest == 0 || !next.scheduled() || next.Len() > 1 || next.NotBefore < s.latest-scheduleSlack {
			return false
		}
		if next.distant != s.distant {
			return false
		}
		s.latest = max(s.latest, next.latest)
	} else if !s.continuedBy(next.Run) || s.lock != next.lock || s.cohort != next.cohort {
		return false
	}
	s.End = next.End
	return true
}

// totals summarize the spans. They are cached until the window changes, because every waiting
// member asks for them.
type totals struct {
	locked, archiving, delayed int64 // numbers of offsets
	behindKey                  int64 // how many waiting offsets are behind an earlier record with the same key
	fresh, retried             lane
	deadline                   time.Time // when the first lock expires; zero without locks
	due                        int64     // when the first delay ends, in milliseconds since 1970; 0 without delays
	// wanted is the index of the first span to deliver or inspect, or the number of spans.
	wanted int
}

// survey returns the totals, and computes them if the window has changed.
func (w *window) survey() *totals {
	t := &w.totals
	if w.surveyed {
		return t
	}
	*t = totals{fresh: lane{start: w.end, open: w.end}, retried: lane{start: w.end, open: w.end}}
	w.surveyed = true
	w.markBehind()
	for i := range w.spans {
		s := &w.spans[i]
		l := w.laneOf(s)
		l.spans++
		l.start = min(l.start, s.First)
		if s.Cause == NoCause {
			l.open = min(l.open, s.First)
		} else if s.First < l.open {
			l.leading += s.Len()
		}
		switch {
		case s.lock != nil:
			t.locked += s.Len()
			l.held += s.Len()
			if t.deadline.IsZero() || s.lock.deadline.Before(t.deadline) {
				t.deadline = s.lock.deadline
			}
		case s.Cause != NoCause:
			t.archiving += s.Len()
			l.held += s.Len()
		case w.delayed(s):
			t.delayed += s.Len()
			l.delayedRuns++
			if !s.scheduled() {
				l.backoffRuns++
			}
			if t.due == 0 || s.NotBefore < t.due {
				t.due = s.NotBefore
			}
		default:
			l.waiting += s.Len()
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

func (w *window) delayed(s *span) bool { return s.NotBefore > w.millis }

// deliverable reports whether a span can be delivered now. The caller must have called survey.
func (w *window) deliverable(s *span) bool {
	return s.free() && !w.delayed(s) && !s.behind && !w.needsInspection(s) && (s.Deliveries > 0 || w.locksLeft(s) > 0)
}

// locksLeft returns how many more records of a span's lane may be locked for their first delivery.
// The window's size alone is no limit: when a long delay ends, any number of records can become
// due.
func (w *window) locksLeft(s *span) int64 {
	l := w.laneOf(s)
	if l.backoffRuns >= MaxDelayedRuns {
		return 0
	}
	return int64(w.rules.MaxLocks) - l.held
}

// inspects reports whether the group's settings require reading records, not just batch headers.
func (w *window) inspects() bool { return w.rules.OrderByKey || w.rules.NotBeforeHeader != "" }

func (w *window) needsInspection(s *span) bool {
	return !s.inspected && (w.rules.OrderByKey || w.timed(s) && !w.delayed(s))
}

// timed reports whether the not-before header applies to the span.
func (w *window) timed(s *span) bool {
	return w.rules.NotBeforeHeader != "" && s.Deliveries == 0 && s.Retry == 0 && s.free()
}

// spansLeft returns how many more spans may be created in a span's lane by reading records' keys
// and not-before headers (inspection), which can create one for each record. Spans that were
// created since the last survey count for both lanes.
func (w *window) spansLeft(s *span) int {
	others := w.totals.fresh.spans + w.totals.retried.spans - w.laneOf(s).spans
	return MaxDelayedRuns + 2*w.rules.MaxLocks - (len(w.spans) - others)
}

// inspectable reports whether the keys or not-before headers of span i still have to be read, and
// there is room for the resulting spans. The first span of a lane and spans that are due may exceed
// the limit, because delivering them frees room.
func (w *window) inspectable(i int) bool {
	s := &w.spans[i]
	if !w.needsInspection(s) {
		return false
	}
	left, first := w.spansLeft(s), s.First <= w.laneOf(s).start
	return left > 0 || first || s.Len() == 1 || s.scheduled() && !w.delayed(s) && left > -w.rules.MaxLocks
}

// room returns how many more offsets the window may take, or the limit that it has reached. In
// Kafka's window, finished offsets after the start count, too. With delays or key order they do
// not, because one record must not hold up all others. Retried records never count. Nor do the
// offsets that follow only unwritten dead letters, which a reset can leave far behind.
func (w *window) room() (int64, Limit) {
	t := &w.survey().fresh
	used := t.leading + int64(w.end-t.open)
	if w.inspects() || w.rules.Backoff > 0 {
		used = t.held + t.waiting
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
