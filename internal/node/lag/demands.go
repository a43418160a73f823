package lag

import (
	"context"

	"chronik/internal/coord/group"
)

// Demands returns, for each partition of a share group, the records that additional members could
// get.
func (l *Leaders) Demands(ctx context.Context, v group.View) group.Demands {
	demands := group.Demands{}
	for _, q := range findQueues(ctx, l.Shares, []group.View{v}, l.o.Clock.Now()) {
		if q.led != nil {
			demands[q.id] = q.demand()
		}
	}
	return demands
}

func (q *queue) demand() group.Demand {
	d := group.Demand{Locked: q.Locked > 0}
	if q.Awaited || q.End < 0 { // a waiting fetch proves that no record is available
		return d
	}
	d.Ready = max(0, q.Unfinished-q.Locked-q.Delayed-q.Archiving-q.BehindKey)
	if s := q.untouched(); q.Full == "" {
		d.Next, d.End = s.From, s.To
	}
	return d
}
