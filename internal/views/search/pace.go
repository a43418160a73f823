package search

import (
	"context"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
)

// pacer keeps the building of indexes to its share of the node's CPU budget.
type pacer struct {
	s       *Service
	job     *pace.Job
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
	// idleProbe is how long a search watches the write load. If the node is idle, the search uses
	// all processors for the rest of its call.
	idleProbe = 50 * time.Millisecond
)

// staysIdle reports whether producers write little during the next idleProbe; false if ctx ends
// before.
func (s *Service) staysIdle(ctx context.Context) bool {
	before := s.o.Written()
	return clock.Sleep(ctx, s.o.Clock, idleProbe) && float64(s.o.Written()-before) < idleRate*idleProbe.Seconds()
}

// start begins a job, which the caller has to end.
func (p *pacer) start() *pace.Job {
	p.job, p.since = p.s.o.CPU.Begin(p.share()), p.s.o.Clock.Now()
	return p.job
}

func (p *pacer) share() float64 {
	share := float64(p.s.o.Config.Load().SearchIndexPercent) / 100
	if p.idle {
		return max(share, 0.5)
	}
	return share
}

// pause sleeps after a part of the work, in proportion to its duration. It returns false if ctx has
// ended.
func (p *pacer) pause(ctx context.Context) bool {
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
	p.job.SetShare(p.share())
	alive := p.job.Pause(ctx, worked)
	p.since = p.s.o.Clock.Now()
	return alive
}
