package broker

import (
	"context"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/human"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// panicNotice is how long health shows a contained panic.
const panicNotice = time.Hour

// panics records the panics that have ended only a request or job; see package contain.
type panics struct {
	logged clock.LogLimit[string] // by site
	mu     struct {
		contain.Mutex
		total int64
		// recent is the number of panics since first, with less than panicNotice between them.
		recent      int64
		first, last time.Time
		site        string // of the last one
	}
}

// watchPanics logs and records contained panics until the node has stopped.
func (b *Broker) watchPanics(context.Context) error {
	b.onClose(contain.Watch(func(p contain.Panic) {
		now := b.deps.Clock.Now()
		b.panics.add(p.Site, now)
		if suppressed, ok := b.panics.logged.Allow(p.Site, now); ok {
			b.logger("lifecycle").Error(contain.Message, "panic", p.Value, "at", p.Site, "suppressed", suppressed, "stack", p.Stack)
		}
	}))
	return nil
}

func (p *panics) add(site string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.mu.last) >= panicNotice {
		p.mu.recent, p.mu.first = 0, now
	}
	p.mu.total++
	p.mu.recent++
	p.mu.last, p.mu.site = now, site
}

func (p *panics) total() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.total
}

// checkPanics is the health check of contained panics.
func (b *Broker) checkPanics(_ *web.Request, problems *health.Builder) {
	p, now := &b.panics, b.deps.Clock.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.mu.last) < panicNotice {
		why := fmt.Sprintf("%s, most recently in %s", human.Count(p.mu.recent, "panic"), p.mu.site)
		problems.Add(health.Finding{Kind: &health.Panicked, Since: p.mu.first, Why: why})
	}
}
