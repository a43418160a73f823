package share

import (
	"slices"
	"sort"

	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
)

// plan describes the next read from the log.
type plan struct {
	offsets
	inspect []offsets // the records whose keys and headers are needed, ascending
	rules   config.ShareGroups
	// localStart is the first offset on the disk; earlier records are in the bucket.
	localStart kafka.Offset
	retried    bool // the window has retried records
}

// inspectAhead is the minimum number of new offsets that one read takes if the records' keys or
// headers decide about their delivery, because only a few may turn out to be deliverable.
const inspectAhead = 500

// plan returns the range to read in order to deliver up to n records from an offset on; ok is false
// if there is none.
func (w *window) plan(from kafka.Offset, n int64) (p plan, ok bool) {
	add := func(first kafka.Offset, length int64, inspect bool) {
		if !ok {
			p.first, ok = first, true
		}
		p.end = first + kafka.Offset(length)
		if n -= length; inspect {
			p.inspect = append(p.inspect, offsets{first, p.end})
		}
	}
	for i := max(w.survey().wanted, w.search(from)); i < len(w.spans) && n > 0; i++ {
		if s, inspect := &w.spans[i], w.inspectable(i); inspect || w.deliverable(s) {
			first := max(s.First, from)
			add(first, min(n, int64(s.End-first)), inspect)
		}
	}
	if room, _ := w.room(); n > 0 && room > 0 && from <= w.end {
		if w.inspects() {
			n = max(n, inspectAhead)
		}
		add(w.end, min(n, room), w.inspects())
	}
	p.rules = w.rules
	p.retried = w.totals.retried.spans > 0
	return p, ok
}

// trim drops the offsets below logStart, and returns how many were unfinished. They count as dead,
// but get no dead letters, since their content is gone.
func (w *window) trim(logStart kafka.Offset) (removed int64) {
	if logStart <= w.start() {
		return 0
	}
	removed = w.absent(w.start(), logStart)
	if logStart > w.end {
		removed += int64(logStart - w.end)
		w.end = logStart
		w.version++
	}
	w.countDead(removed)
	w.sweep()
	return removed
}

// passErased finishes the erased offsets below logStart, so that trim does not count them as lost.
func (w *window) passErased(list erased.List, logStart kafka.Offset) {
	if !list.Overlaps(w.start(), logStart) {
		return
	}
	if logStart > w.end {
		w.spans = append(w.spans, span{Run: Run{First: w.end, End: logStart}})
		w.end = logStart
	}
	for r := range list.Within(w.start(), logStart) {
		w.absent(r.From, r.End)
	}
	w.sweep()
}

func (w *window) countDead(n int64) {
	w.dead += n
	w.counters.dead.Add(n)
}

// absent marks [first, end), where the log has no record to deliver, as finished, and returns the
// number of offsets marked. It leaves alone spans that are locked or wait for dead letters.
func (w *window) absent(first, end kafka.Offset) (n int64) {
	spans := w.within(first, end)
	for i := range spans {
		if s := &spans[i]; s.free() {
			n += s.Len()
			w.voidReceipts(s)
			w.finish(s)
		} else {
			s.inspected = true
		}
	}
	return n
}

// learn updates the window from an excerpt of the log. It returns the offset of a record with an
// invalid not-before time, or NoOffset, and how many of e.removed were unfinished. Those count as
// dead, as in trim.
func (w *window) learn(e *excerpt) (invalid kafka.Offset, removed int64) {
	invalid = kafka.NoOffset
	if e.end > w.end {
		w.spans = append(w.spans, span{Run: Run{First: w.end, End: e.end}})
		w.end = e.end
	}
	for _, r := range e.removed {
		removed += w.absent(r.first, r.end)
	}
	w.countDead(removed)
	for _, r := range e.erased {
		w.absent(r.first, r.end)
	}
	next := e.first
	for _, b := range e.batches {
		w.absent(next, b.first)
		next = b.end
	}
	w.absent(next, e.end)
	for _, r := range e.inspected {
		// Split here: the span's earlier records may be in the bucket, which may be failing.
		w.split(r.first)
		for at := r.first; at < r.end; {
			i := w.search(at)
			if i == len(w.spans) || w.spans[i].First >= r.end {
				break
			}
			if at = w.spans[i].End; w.spans[i].Len() > 0 && w.spans[i].First >= r.first && w.inspectable(i) {
				invalid = max(invalid, w.inspect(i, min(at, r.end), e))
			}
		}
	}
	w.sweep()
	return invalid, removed
}

// inspect replaces the part of span i below end with spans that have their records' keys and
// not-before times. It returns the offset of a record with an invalid time, or NoOffset.
func (w *window) inspect(i int, end kafka.Offset, e *excerpt) (invalid kafka.Offset) {
	invalid = kafka.NoOffset
	previous := max(0, i-1) // start one span earlier: a delayed one may absorb the new records
	rest, parts := w.spans[i], append(e.spans[:0], w.spans[previous:i]...)
	records := e.records[sort.Search(len(e.records), func(j int) bool { return e.records[j].offset >= rest.First }):]
	for most := len(parts) + max(1, w.spansLeft(&rest)); rest.First < end && len(parts) < most; {
		s := rest
		s.End, s.inspected, s.latest = end, true, 0
		if len(records) > 0 && records[0].offset == s.First {
			r := records[0]
			if rest.scheduled() && !w.rules.OrderByKey && r.notBefore > w.millis {
				rest.NotBefore = r.notBefore // the later records are due no earlier than this, apart from scheduleSlack
				break
			}
			records, s.End, s.key = records[1:], s.First+1, r.key
			if w.timed(&s) && !w.schedule(&s, r.notBefore) {
				invalid = r.offset
			}
		} else { // compaction has removed records of the batch
			if len(records) > 0 {
				s.End = min(end, records[0].offset)
			}
			if s.free() {
				w.voidReceipts(&s)
				w.finish(&s)
			}
		}
		rest.First = s.End
		parts = appendSpan(parts, &s)
	}
	if rest.Len() > 0 {
		parts = append(parts, rest)
	}
	w.spans, e.spans = slices.Replace(w.spans, previous, i+1, parts...), parts
	return invalid
}

// schedule applies a record's not-before time to its span, and reports whether the time is valid.
func (w *window) schedule(s *span, notBefore int64) bool {
	s.NotBefore = 0
	s.due = 0
	switch {
	case notBefore == invalidTime:
		w.counters.invalidTimes.Add(1)
		if w.rules.DeadLetterTopic != "" { // without a dead-letter topic, an early delivery is better than none
			w.giveUp(s, InvalidTime)
		}
		return false
	case notBefore > w.millis:
		s.NotBefore = notBefore
		s.distant = notBefore-w.millis > MaxDelay.Milliseconds()
		w.version++
		if !w.rules.OrderByKey {
			s.latest, s.inspected = notBefore, false
		}
	default:
		s.due = notBefore
	}
	return true
}
