package coordinator

import (
	"context"
	"time"

	"chronik/internal/base/clock"
)

// recheckInterval is how often While checks its condition. Most calls end before the first check.
const recheckInterval = 200 * time.Millisecond

// While returns a context that ends soon after holds returns false. It is for a call to a leader or
// coordinator: a sick one may never respond, and once it is replaced, its successor would.
func While(ctx context.Context, c clock.Clock, holds func() bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	timer := c.AfterFunc(recheckInterval, func() {
		defer cancel()
		for ctx.Err() == nil && holds() {
			clock.Sleep(ctx, c, recheckInterval)
		}
	})
	return ctx, func() {
		timer.Stop()
		cancel()
	}
}
