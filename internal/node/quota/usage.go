package quota

import (
	"sync"
	"time"
)

// burst is the time whose quota a client can use at once, as with Kafka's defaults of
// quota.window.num and quota.window.size.seconds.
const burst = 10 * time.Second

// usage is a leaky bucket: the level rises with the use and falls with the rate of the quota. Above
// burst, the client pauses. Kafka sums up the use of the last ten seconds instead, and so forgets
// large requests before they are paid for.
type usage struct {
	mu      sync.Mutex
	level   float64
	rate    float64       // of the last call
	at      time.Duration // of the last call
	removed bool
}

// add adds an amount and returns the new level. ok is false if the usage was removed from its
// tracker.
func (u *usage) add(amount, rate float64, at time.Duration) (level float64, ok bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.removed {
		return 0, false
	}
	if rate != u.rate { // use that the previous quota allowed does not cause a pause
		u.level, u.rate = min(u.level, rate*burst.Seconds()), rate
	}
	u.drain(at)
	u.level += amount
	return u.level, true
}

func (u *usage) drain(at time.Duration) {
	if at > u.at { // clocks of goroutines may differ slightly
		u.level = max(0, u.level-u.rate*(at-u.at).Seconds())
		u.at = at
	}
}

// remove marks the usage as removed if its level is 0, and reports whether the usage is removed. A
// removed usage is invalid.
func (u *usage) remove(at time.Duration) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.drain(at)
	u.removed = u.removed || u.level == 0
	return u.removed
}
