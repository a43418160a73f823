package telemetry

// Refusal is why a request was refused.
type Refusal int

const (
	TooEarly Refusal = iota
	Outdated
	TooLarge
	Malformed
	TooManyClients
	refusals
)

func (r Refusal) String() string {
	return [refusals]string{"early", "outdated", "size", "invalid", "clients"}[r]
}

// Drop is why a value of an accepted push was not stored.
type Drop int

const (
	OverLimit Drop = iota
	Invalid
	Duplicate
	Unsupported
	Unrequested
	drops
)

func (d Drop) String() string {
	return [drops]string{"limit", "invalid", "duplicate", "type", "unrequested"}[d]
}

// Stats are the sizes of a Receiver, and its counts since the start.
type Stats struct {
	Instances int
	Series    int // a long series counts several times
	SeriesMax int
	Pushes    int64
	Refused   [refusals]int64
	Dropped   [drops]int64
}

// Stats returns the current statistics.
func (r *Receiver) Stats() Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sweepLocked(r.opts.Clock.Now())
	s := r.mu.stats
	s.Instances, s.SeriesMax = len(r.mu.instances), r.seriesMax
	return s
}
