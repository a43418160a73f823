package coverage

import "time"

// ErasureMax is the longest time that deleted records stay in a working bucket, even if a node
// fails meanwhile. The health check and an alert report anything that waits longer.
const ErasureMax = 2 * time.Hour

// Backlog describes the objects that have waited longest for their deletion.
type Backlog struct {
	Since time.Time // zero if nothing waits
	Why   string
}

// Or returns the older of two backlogs.
func (b Backlog) Or(other Backlog) Backlog {
	if b.Since.IsZero() || !other.Since.IsZero() && other.Since.Before(b.Since) {
		return other
	}
	return b
}

// Age returns how long the objects have waited; 0 if there are none.
func (b Backlog) Age(now time.Time) time.Duration {
	if b.Since.IsZero() {
		return 0
	}
	return max(now.Sub(b.Since), 0)
}
