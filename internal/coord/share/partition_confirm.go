package share

import (
	"context"
	"time"

	"chronik/internal/base/clock"
)

// confirmedFor is how long a leader may deliver after it has begun a write that the coordinator
// then commits. The next leader waits as long after its load, which ends such writes. A busy queue
// writes more often anyway.
//
// The broker's lease does not suffice: a leader keeps it when it is replaced while it lives, or is
// taken for dead, and would deliver records that its successor has finished.
const confirmedFor = 100 * time.Millisecond

// needsWriteLocked reports whether the window has records to deliver, and a later leader may have
// been serving at this time.
func (p *partition) needsWriteLocked(at time.Time) bool {
	w := p.mu.window
	return at.Sub(p.mu.confirmed) >= confirmedFor && w.survey().wanted < len(w.spans)
}

// awaitsWriteLocked reports whether the fetch needs a write, and asks for one, which wakes it.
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

// outwaitPredecessors follows a load, and returns once earlier leaders deliver nothing more.
func (p *partition) outwaitPredecessors(ctx context.Context) error {
	if p.epoch > 0 && !clock.Sleep(ctx, p.service.opts.Clock, confirmedFor) {
		return ctx.Err()
	}
	return nil
}
