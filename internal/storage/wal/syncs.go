package wal

import "time"

// Syncs adds up the durations of syncs.
type Syncs struct {
	Count   int64
	Seconds float64 // sum of the durations
	// Squares is the sum of the squared durations. It measures how long records wait: a sync that
	// takes twice as long also delays twice as many records.
	Squares float64
}

// Add adds a sync.
func (s *Syncs) Add(d time.Duration) {
	seconds := max(d, 0).Seconds()
	s.Count++
	s.Seconds += seconds
	s.Squares += seconds * seconds
}

// Syncs returns the sums since Open. A running sync counts as if it ended now.
func (l *Log) Syncs() Syncs {
	c := &l.stats
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.syncs
	if !c.mu.running.IsZero() {
		s.Add(l.o.Clock.Now().Sub(c.mu.running))
	}
	return s
}
