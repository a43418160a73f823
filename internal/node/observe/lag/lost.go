package lag

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

// Lost returns how a group without members has lost its consumers; group.Finished if it has
// members, or they have closed. Call Survey and Refine first.
func (l *Logs) Lost(v *group.View) group.DepartureCause {
	d := v.Signs.Departure
	if d.WaitedSince.IsZero() {
		return d.Cause
	}
	waited := func(s bounds.Span) bool {
		// An unknown time reads as 0 and Untimed is negative, so neither clears the member.
		return l.records(s) > 0 && l.times[s] < d.WaitedSince.UnixMilli()
	}
	if slices.ContainsFunc(l.backlogOf(v, v.Offsets).spans, waited) {
		return d.Cause
	}
	return group.Finished
}

// CauseName returns the value of the label cause for a group that has lost its consumers.
func CauseName(cause group.DepartureCause) string {
	if cause == group.Expired {
		return "expired"
	}
	return "hung"
}

// lostText says how a group has lost its last member; "" if it has not failed.
func (c *Case) lostText() string {
	d := c.View.Signs.Departure
	waited := func(o api.GroupOffset) bool {
		return o.LagSeconds == nil || time.Duration(*o.LagSeconds*float64(time.Second)) > c.Now.Sub(d.WaitedSince)
	}
	switch {
	case d.Cause == group.Expired:
		return fmt.Sprintf("the group has no members, since the session of the last one expired %v ago: it has "+
			"crashed, hangs or is cut off. Static members and Kafka Streams look the same when they are stopped",
			c.since(d.Time))
	case d.Cause == group.Hung && (d.WaitedSince.IsZero() || len(c.lagging(waited)) > 0):
		return fmt.Sprintf("the group has no members, since the last one left %v ago without progress: it hangs "+
			"beyond max.poll.interval.ms, or was stopped while it was stuck", c.since(d.Time))
	}
	return ""
}
