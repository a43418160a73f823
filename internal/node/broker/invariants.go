package broker

import (
	"context"
	"fmt"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/human"
	"chronik/internal/base/invariant"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// violations records the broken invariants; see package invariant.
type violations struct {
	invariant.Tally
	mu struct {
		contain.Mutex
		first time.Time
		site  string // of the first one, which may have caused the others
	}
}

// watchInvariants logs and records broken invariants until the node has stopped.
func (b *Broker) watchInvariants(context.Context) error {
	all := &b.violations
	b.onClose(invariant.Watch(func(v invariant.Violation) {
		all.Add(v, b.logger("lifecycle"))
		now := b.deps.Clock.Now()
		all.mu.Lock()
		defer all.mu.Unlock()
		if all.mu.site == "" {
			all.mu.first, all.mu.site = now, v.Site
		}
	}))
	return nil
}

// checkInvariants is the health check of broken invariants. Unlike a contained panic, one may have
// left wrong state behind, and is logged only once. So it is shown until the node restarts.
func (b *Broker) checkInvariants(_ *web.Request, problems *health.Builder) {
	all := &b.violations
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.mu.site != "" {
		why := fmt.Sprintf("%s, the first in %s", human.Count(all.Total(), "violation"), all.mu.site)
		problems.Add(health.Finding{Kind: &health.BrokenInvariant, Since: all.mu.first, Why: why})
	}
}
