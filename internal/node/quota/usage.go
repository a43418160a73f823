package quota

import (
	"sync"
	"time"

	"chronik/internal/base/pace"
)

// burst is how many seconds' worth of its quota a client can use at once. It matches Kafka's
// defaults of quota.window.num and quota.window.size.seconds.
const burst = 10 * time.Second

// usage is a leaky bucket: the level rises with use, and falls at the quota's rate. While it is
// above burst, the client pauses.
//
// For example, an idle client with 1 MB/s sends 25 MB. The first 10 MB are free, and it pauses for
// 15 s. Kafka sums up the last ten seconds instead, and so forgets large requests before they are
// paid for.
type usage struct {
	mu      sync.Mutex
	level   pace.Limiter
	rate    float64 // of the last call
	removed bool
}

// add adds an amount and returns the new level. ok is false if the usage was removed from its
// tracker.
func (u *usage) add(amount, rate float64, now time.Time) (level float64, ok bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.removed {
		return 0, false
	}
	if rate != u.rate { // use that the previous quota allowed does not cause a pause
		u.level.Forgive(rate * burst.Seconds())
		u.rate = rate
	}
	return u.level.Reserve(now, pace.Rate{PerSecond: rate}, amount) + amount, true
}

// remove marks the usage as removed if its level is 0, and reports whether the usage is removed. A
// removed usage is invalid.
func (u *usage) remove(now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.removed = u.removed || u.level.Reserve(now, pace.Rate{PerSecond: u.rate}, 0) == 0
	return u.removed
}
