package share

import (
	"iter"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
)

// The types of acknowledgements.
const (
	gap int8 = iota
	accept
	release
	reject
	renew
)

// Acknowledgement has one type, such as accept or release, for all offsets from First to Last, or
// one for each.
type Acknowledgement struct {
	First, Last kafka.Offset
	Types       []int8
}

// checkForm checks a partition's acknowledgements against each other.
func checkForm(acks []Acknowledgement, renews bool) error {
	previous := kafka.NoOffset
	for _, a := range acks {
		if a.First > a.Last || a.First <= previous {
			return kafka.ErrInvalidRequest.With("acknowledged offsets %d to %d are not in ascending order", a.First, a.Last)
		}
		if n := len(a.Types); n != 1 && kafka.Offset(n-1) != a.Last-a.First {
			return kafka.ErrInvalidRequest.With("offsets %d to %d have %d types of acknowledgement: give one, or one for each", a.First, a.Last, n)
		}
		for _, t := range a.Types {
			if t < gap || t > renew || t == renew && !renews {
				return kafka.ErrInvalidRequest.With("acknowledgement type %d is not 0 to 3, or 4 with IsRenewAck", t)
			}
		}
		previous = a.Last
	}
	return nil
}

// offsets is the range [first, end).
type offsets struct{ first, end kafka.Offset }

// byType returns the acknowledged ranges from start on, each with its type of acknowledgement.
func byType(acks []Acknowledgement, start kafka.Offset) iter.Seq2[offsets, int8] {
	return func(yield func(offsets, int8) bool) {
		for _, a := range acks {
			first := a.First
			for i, t := range a.Types {
				end := a.First + kafka.Offset(i) + 1
				if i == len(a.Types)-1 {
					end = a.Last + 1
				} else if a.Types[i+1] == t {
					continue
				}
				if end > start && !yield(offsets{max(first, start), end}, t) {
					return
				}
				first = end
			}
		}
	}
}

// acknowledge applies all acknowledgements, which have passed checkForm, or none. As in Kafka, it
// ignores offsets below the start.
func (w *window) acknowledge(m *member, acks []Acknowledgement) error {
	if last := acks[len(acks)-1].Last; last >= w.end { // for example, records that the previous leader delivered
		if len(w.spans) > 0 {
			return kafka.ErrInvalidRequest.With("this leader has not delivered offset %d", last)
		}
		return notHeld(last)
	}
	start := w.start()
	for r, t := range w.effective(m, acks, start) {
		if t == renew && !w.rules.Renew {
			return kafka.ErrInvalidRecordState.With("the group does not renew locks: set share.renew.acknowledge.enable=true")
		}
		if err := w.checkHeld(m, r, t); err != nil {
			return err
		}
	}
	w.splitAll(w.effective(m, acks, start))
	var renewed *lock
	for r, t := range w.effective(m, acks, start) {
		if t != gap && t != accept {
			w.otherAcks += int64(r.end - r.first)
		}
		spans := w.within(r.first, r.end)
		for i := range spans {
			switch s := &spans[i]; t {
			case gap:
				w.finish(s)
			case accept:
				w.counters.accepted.Add(s.Len())
				w.finish(s)
			case release:
				w.counters.released.Add(s.Len())
				w.release(s, Released)
			case reject:
				w.counters.rejected.Add(s.Len())
				w.giveUp(s, Rejected)
			case renew:
				w.counters.renewed.Add(s.Len())
				if renewed == nil || !renewed.acquired.Equal(s.lock.acquired) {
					renewed = &lock{m, s.lock.acquired, w.now.Add(w.rules.LockDuration), s.lock.records}
				}
				s.lock = renewed
			}
		}
	}
	w.sweep()
	return nil
}

// splitAll divides the spans at the bounds of all ranges in one pass; each single split would move
// all later spans.
func (w *window) splitAll(ranges iter.Seq2[offsets, int8]) {
	rest, divided := w.spans, w.spare[:0]
	for r := range ranges {
		for _, at := range [...]kafka.Offset{r.first, r.end} {
			for len(rest) > 0 && rest[0].End <= at {
				divided, rest = append(divided, rest[0]), rest[1:]
			}
			if len(rest) > 0 && rest[0].First < at {
				divided = append(divided, rest[0])
				divided[len(divided)-1].End, rest[0].First = at, at
			}
		}
	}
	w.spans, w.spare = append(divided, rest...), w.spans
}

// checkHeld returns an error unless the member holds all offsets. An acknowledgement of the type
// gap may include offsets that the leader has finished itself.
func (w *window) checkHeld(m *member, r offsets, ackType int8) error {
	next := r.first
	for i := w.search(r.first); i < len(w.spans) && w.spans[i].First < r.end; i++ {
		s := &w.spans[i]
		if s.First > next && ackType != gap || s.lock == nil || s.lock.member != m {
			return notHeld(next)
		}
		next = s.End
	}
	if next < r.end && ackType != gap {
		return notHeld(next)
	}
	return nil
}

func notHeld(offset kafka.Offset) error {
	return kafka.ErrInvalidRecordState.With("the member holds no lock on offset %d: the record is acknowledged, "+
		"the leader has changed, or share.record.lock.duration.ms has passed", offset)
}

// releaseAll releases the records of a member whose session has ended.
func (w *window) releaseAll(m *member) {
	for i := range w.spans {
		if s := &w.spans[i]; s.lock != nil && s.lock.member == m {
			w.release(s, SessionEnded)
		}
	}
	w.sweep()
	w.revoked = slices.DeleteFunc(w.revoked, func(r revoked) bool { return r.member == m })
}

// release ends a delivery without success.
func (w *window) release(s *span, cause Cause) {
	if int(s.Deliveries) >= w.rules.DeliveryLimit {
		w.giveUp(s, cause)
		return
	}
	s.lock, s.NotBefore = nil, w.retryTime(s.Deliveries)
	w.version++
}

// retryTime returns NotBefore for a record that has failed a number of deliveries, rounded up.
func (w *window) retryTime(deliveries int16) int64 {
	first := w.rules.Backoff
	if first == 0 {
		return 0
	}
	return w.millis + 1 + pace.Backoff(first, max(first, w.rules.BackoffMax), int(deliveries)-1).Milliseconds()
}

// giveUp stops delivering a span's records: it marks them as finished, or as waiting for their dead
// letters to be written.
func (w *window) giveUp(s *span, cause Cause) {
	if w.rules.DeadLetterTopic == "" {
		w.archive(s)
		return
	}
	s.lock, s.NotBefore, s.Cause = nil, 0, cause
	w.version++
}

func (w *window) archive(s *span) {
	w.countDead(s.Len())
	w.finish(s)
}

// archiving returns the ranges of records whose dead letters are yet to be written.
func (w *window) archiving() []Run { return w.state().Archiving() }

// lettersWritten finishes the offsets below end, whose dead letters are written. runs is an earlier
// result of archiving.
func (w *window) lettersWritten(runs []Run, end kafka.Offset) {
	for _, r := range runs {
		spans := w.within(r.First, min(r.End, end))
		for i := range spans {
			w.archive(&spans[i])
		}
	}
	w.sweep()
}
