package intake

import (
	"math"
	"time"
)

const (
	// holdMemory is the time in which the time that producers have waited fades to 1/e.
	holdMemory = 20 * time.Second
	// A hold lasts once that faded time reaches lastingFrom, after 10 s without a break, and until
	// it falls below lastingUntil. The difference keeps a notice from flickering.
	lastingFrom  = 8 * time.Second
	lastingUntil = 5 * time.Second
)

// Hold describes how one replica has held producers back.
type Hold struct {
	Replica Replicas      // its bit
	Total   time.Duration // the time in which a request has waited for it
	Refused int64         // batches that were refused while they waited for it
	Since   time.Time     // since when producers have waited for much of the time; zero if they do not
	Latency time.Duration // how long its appends have lately taken
}

// hold is the state behind a [Hold].
type hold struct {
	total   time.Duration
	refused int64
	faded   float64   // seconds
	began   time.Time // when a request waited after a time without waits
	last    time.Time // when one last did
	lasts   bool
}

// update counts the time since the last update, in which a request may have waited.
func (h *hold) update(now time.Time, passed time.Duration, waited bool) {
	h.faded *= math.Exp(-passed.Seconds() / holdMemory.Seconds())
	if waited {
		if !h.lasts && now.Sub(h.last) > holdMemory/2 {
			h.began = now.Add(-passed)
		}
		h.last = now
		h.total += passed
		h.faded += passed.Seconds()
	}
	h.lasts = h.faded >= lastingFrom.Seconds() || h.lasts && h.faded >= lastingUntil.Seconds()
}

// recent reports whether a request has waited a moment ago.
func (h *hold) recent(now time.Time) bool { return now.Sub(h.last) < fadeTime }

// Holds returns the replicas that appends have waited for since the node's start, in the order of
// their bits. The first is always the node's own disk.
func (g *Gate) Holds() []Hold {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.updateLocked(g.clock.Now())
	var holds []Hold
	for i := range members(g.mu.known | 1) {
		p := &g.mu.paces[i]
		h := Hold{
			Replica: 1 << i, Total: p.hold.total, Refused: p.hold.refused,
			Latency: max(p.proven.took, p.running),
		}
		if p.hold.lasts {
			h.Since = p.hold.began
		}
		holds = append(holds, h)
	}
	return holds
}
