package replica

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
)

// This file decides which replicas belong to the in-sync set. The logic is pure: the caller holds
// the mutex, passes the time and proposes the result.
//
// Lag is measured in time, not in records. A replica is in sync if it has everything that the log
// had lagMax ago. Suppose that lagMax is 10 s, and the log ended at 5000 ten seconds ago and ends
// at 9000 now. A replica at 6000 is in sync, and one at 4000 is not. A limit in records would drop
// healthy replicas after every burst. To know past log ends, checkLag runs several times per lagMax
// and records each in an endMark.

// endMark is the log end at a point in time.
type endMark struct {
	at  time.Time
	end kafka.Offset
}

// begin resets the marks for a new leader epoch. Members of the in-sync set have lagMax from now to
// start following.
func (p *progress) begin(now time.Time, end kafka.Offset) {
	p.epochStart = end
	p.marks = append(p.marks[:0], endMark{now, end})
	for i := range p.ends {
		r := &p.ends[i]
		r.streamed, r.since, r.caughtUp, r.known = false, now, time.Time{}, kafka.NoOffset
	}
}

// checkLag records the current log end, updates when each replica was last caught up, and drops
// marks that are no longer needed.
func (p *progress) checkLag(now time.Time, end kafka.Offset) {
	if n := len(p.marks); n == 0 || p.marks[n-1].end != end {
		p.marks = append(p.marks, endMark{now, end})
	}
	for i := range p.ends {
		r := &p.ends[i]
		if r.end >= end {
			r.caughtUp = now
			continue
		}
		for _, m := range p.marks {
			if r.end >= m.end && m.at.After(r.caughtUp) {
				r.caughtUp = m.at
			}
		}
	}
	if i := p.markBefore(now); i > 0 {
		p.marks = slices.Delete(p.marks, 0, i)
	}
}

// completeAt reports whether all replicas follow, are in sync, and have everything up to the log
// end, so that time alone changes nothing.
func (p *progress) completeAt(end kafka.Offset) bool {
	if len(p.committed) != len(p.ends) || len(p.marks) != 1 || p.marks[0].end != end {
		return false
	}
	for i := range p.ends {
		r := &p.ends[i]
		if r.end < end || r.broker != p.local && !r.streamed || !p.inISR(r.broker) {
			return false
		}
	}
	return true
}

// markBefore returns the index of the last mark that is at least lagMax old, or -1.
func (p *progress) markBefore(now time.Time) int {
	for i, m := range slices.Backward(p.marks) {
		if now.Sub(m.at) >= p.lagMax {
			return i
		}
	}
	return -1
}

// streams records that a session of a replica started or ended.
func (p *progress) streams(b kafka.BrokerID, streamed bool, now time.Time) {
	if r := p.replica(b); r != nil {
		if r.streamed != streamed {
			r.streamed, r.since = streamed, now
		}
	}
}

// lagging explains why a replica has not caught up; "" if it has.
func (p *progress) lagging(b kafka.BrokerID, now time.Time) string {
	r := p.replica(b)
	switch {
	case b == p.local:
		return ""
	case r == nil:
		return fmt.Sprintf("broker %d is not a replica", b)
	case !r.streamed && now.Sub(r.since) >= p.lagMax:
		return fmt.Sprintf("broker %d has not followed for %v", b, now.Sub(r.since).Round(time.Millisecond))
	}
	if i := p.markBefore(now); i >= 0 && r.known < p.marks[i].end {
		return fmt.Sprintf("broker %d has synced up to offset %d, but the log ended at %d more than %v ago", b, r.known, p.marks[i].end, p.lagMax)
	}
	return ""
}

// admissible reports whether a replica may join the in-sync set: it follows, does not lag, and has
// reached both the high watermark and the start of this leader epoch.
func (p *progress) admissible(b kafka.BrokerID, now time.Time) bool {
	r := p.replica(b)
	return r != nil && r.streamed && r.end >= p.highWatermark && r.end >= p.epochStart && p.lagging(b, now) == ""
}

// wanted returns the in-sync set to propose, sorted, and the reason; nil if the set is unchanged.
// other reports whether the controller would accept a broker.
func (p *progress) wanted(now time.Time, other func(kafka.BrokerID) bool) (isr []kafka.BrokerID, reason string) {
	for _, b := range p.committed {
		if why := p.lagging(b, now); why != "" {
			reason = why
			continue
		}
		isr = append(isr, b)
	}
	for i := range p.ends {
		b := p.ends[i].broker
		if !p.inISR(b) && p.admissible(b, now) && other(b) {
			isr = append(isr, b)
			if reason == "" {
				reason = fmt.Sprintf("broker %d has caught up at offset %d", b, p.ends[i].end)
			}
		}
	}
	slices.Sort(isr)
	if slices.Equal(isr, p.committed) {
		return nil, ""
	}
	return isr, reason
}
