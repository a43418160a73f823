package share

import (
	"context"
	"time"

	"chronik/internal/base/clock"
)

// confirmedFor is how long a leader may deliver records after sending a write that the coordinator
// then commits. The next leader's load fences such writes, and that leader then waits for
// confirmedFor too. So two leaders never deliver at the same time. A busy queue writes more often
// anyway.
//
// The broker's lease does not suffice. A leader that is replaced while it is alive, or is wrongly
// taken for dead, still has its lease, and would deliver records that its successor has finished.
const confirmedFor = 100 * time.Millisecond

// needsWriteLocked reports whether the window has records to deliver, but its last committed write
// is too old to rule out a newer leader at the given time.
func (p *partition) needsWriteLocked(at time.Time) bool {
	w := p.mu.window
	return at.Sub(p.mu.confirmed) >= confirmedFor && w.survey().wanted < len(w.spans)
}

// awaitsWriteLocked reports whether the fetch must wait for a write. If so, it requests one, whose
// commit wakes the fetch.
func (f *fetch) awaitsWriteLocked(p *partition) bool {
	if !p.needsWriteLocked(f.since) {
		return false
	}
	w := p.mu.window
	if w.version == p.mu.sentVersion && f.since.Sub(p.mu.sent) >= confirmedFor {
		w.version++
	}
	f.confirming, p.mu.confirming = true, w.version
	f.yielding = f.yielding || p.mu.storeErr == nil
	return true
}

// awaitEarlierLeaders is called after a load. It returns once earlier leaders can deliver nothing
// more.
func (p *partition) awaitEarlierLeaders(ctx context.Context) error {
	if p.epoch > 0 && !clock.Sleep(ctx, p.service.opts.Clock, confirmedFor) {
		return ctx.Err()
	}
	return nil
}
