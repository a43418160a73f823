package search

import (
	"context"
	"runtime"
	"time"

	"chronik/internal/base/clock"
)

// pace limits the share of the node's processors that building indexes takes. It measures wall
// time, so that it gives way even more on a busy machine.
type pace struct {
	s       *Service
	since   time.Time
	written int64
	looked  time.Time
	idle    bool
}

const (
	// idleRate is the number of records per second below which a node counts as idle. Then indexes
	// are built on half of the processors.
	idleRate     = 5000
	idleInterval = 200 * time.Millisecond
	// idleLook is the time for which a search watches producers before it uses all processors,
	// until the end of its call.
	idleLook = 50 * time.Millisecond
)

// staysIdle reports whether producers write little during the next idleLook; false if ctx ends
// before.
func (s *Service) staysIdle(ctx context.Context) bool {
	before := s.o.Written()
	return clock.Sleep(ctx, s.o.Clock, idleLook) && float64(s.o.Written()-before) < idleRate*idleLook.Seconds()
}

func (p *pace) start() { p.since = p.s.o.Clock.Now() }

// pause sleeps after a part of the work, in proportion to its duration. It returns false if ctx has
// ended.
func (p *pace) pause(ctx context.Context) bool {
	now := p.s.o.Clock.Now()
	worked := now.Sub(p.since)
	if worked < time.Millisecond {
		return true
	}
	if passed := now.Sub(p.looked); passed >= idleInterval {
		written := p.s.o.Written()
		p.idle = passed < 2*idleInterval && float64(written-p.written) < idleRate*passed.Seconds() // after a pause, producers may just have begun
		p.written, p.looked = written, now
	}
	share := float64(p.s.o.Config.Load().SearchIndexPercent) / 100
	if p.idle {
		share = max(share, 0.5)
	}
	if free := float64(worked) * (1/min(1, share*float64(runtime.GOMAXPROCS(0))) - 1); free > 0 && !clock.Sleep(ctx, p.s.o.Clock, time.Duration(free)) {
		return false
	}
	p.since = p.s.o.Clock.Now()
	return true
}
