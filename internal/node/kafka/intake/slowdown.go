package intake

import (
	"math"
	"time"
)

const (
	// slowdownMemory is the time in which the time that producers have waited fades to 1/e.
	slowdownMemory = 20 * time.Second
	// A slowdown lasts once that faded time reaches lastingFrom, after 10 s without a break, and
	// until it falls below lastingUntil. The difference keeps a notice from flickering.
	lastingFrom  = 8 * time.Second
	lastingUntil = 5 * time.Second
)

// Slowdown describes how one replica has held producers back.
type Slowdown struct {
	Replica Replicas      // its bit
	Total   time.Duration // the time in which a request has waited for it
	Refused int64         // batches that were refused while they waited for it
	Since   time.Time     // since when producers have waited for much of the time; zero if they do not
	Latency time.Duration // how long its appends have lately taken
}

// slowdown is the state behind a [Slowdown].
type slowdown struct {
	total   time.Duration
	refused int64
	faded   float64   // seconds
	began   time.Time // when a request waited after a time without waits
	last    time.Time // when one last did
	lasts   bool
}

// update counts the time since the last update, in which a request may have waited.
func (s *slowdown) update(now time.Time, passed time.Duration, waited bool) {
	s.faded *= math.Exp(-passed.Seconds() / slowdownMemory.Seconds())
	if waited {
		if !s.lasts && now.Sub(s.last) > slowdownMemory/2 {
			s.began = now.Add(-passed)
		}
		s.last = now
		s.total += passed
		s.faded += passed.Seconds()
	}
	s.lasts = s.faded >= lastingFrom.Seconds() || s.lasts && s.faded >= lastingUntil.Seconds()
}

// recent reports whether a request has waited a moment ago.
func (s *slowdown) recent(now time.Time) bool { return now.Sub(s.last) < fadeTime }

// Slowdowns returns the replicas that appends have waited for since the node's start, in the order
// of their bits. The first is always the node's own disk.
func (g *Gate) Slowdowns() []Slowdown {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.updateLocked(g.clock.Now())
	var slowdowns []Slowdown
	for i := range members(g.mu.known | 1) {
		p := &g.mu.paces[i]
		s := Slowdown{
			Replica: 1 << i, Total: p.slowdown.total, Refused: p.slowdown.refused,
			Latency: max(p.proven.took, p.running),
		}
		if p.slowdown.lasts {
			s.Since = p.slowdown.began
		}
		slowdowns = append(slowdowns, s)
	}
	return slowdowns
}
