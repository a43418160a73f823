package quota

import (
	"container/list"
	"time"
)

// A request that finds its quota used up gets nothing, and is sent again later. If several
// connections share the quota, whichever asks first after a pause would get all that has become
// free, and that can be the same one every time. So they queue: a connection has to leave as much
// of the quota as those before it have asked for.
//
// Suppose that a quota of 100 kB/s is 5 s in debt, and that A and then B ask for 1 MB. A's turn is
// in 5 s, and B's in 15 s. After its turn, A queues behind B. Nothing is charged for a place, so
// one whose client does not return costs the others a delay, but none of their rate.

// placeKept is how long a connection keeps its place without asking again.
const placeKept = time.Minute

// Place is a connection's place in the queue for a quota. The zero value has none. It is for one
// goroutine at a time.
type Place struct {
	usage   *usage // nil without a place
	element *list.Element
}

// waiter is an element of usage.queue.
type waiter struct {
	amount float64
	asked  time.Time
}

// Ask describes a request that needs a turn.
type Ask struct {
	Resource Resource
	Amount   float64
	// Debt is the longest pause that the client may owe when the request gets its turn.
	Debt time.Duration
	// Partial means that the request can do with one second's quota. Its turn comes when that much
	// is free, whereas others go into debt. It may then use nothing, as an idle consumer does, so a
	// whole queue of such requests is left only one second's quota.
	Partial bool
}

// Turn returns how long a request must wait, and keeps a place for its connection until then. If
// its turn has come, wait is 0, and left is what it can use without a pause. Turn charges nothing.
// The client must have a quota for the resource.
func (t *Tracker) Turn(c *Client, p *Place, a Ask, now time.Time) (wait time.Duration, left float64) {
	l := &c.limits[a.Resource]
	u, level := t.addTo(l, 0, now)
	if p.usage != u {
		p.Leave()
	}
	// With this limit, every request gets its turn once the debt is paid.
	needed, aheadMax := 0.0, l.rate*a.Debt.Seconds()
	if a.Partial {
		needed, aheadMax = min(a.Amount, l.rate), l.rate
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	level += u.aheadLocked(p, aheadMax, now)
	if wait = l.over(level+needed) - a.Debt; wait <= 0 {
		p.leaveLocked()
		return 0, max(0, l.rate*burst.Seconds()-level)
	}
	if p.element == nil || p.element.Value == nil {
		p.usage, p.element = u, u.queue.PushBack(nil)
	}
	p.element.Value = waiter{amount: a.Amount, asked: now}
	return wait, 0
}

// aheadLocked returns how much the connections before a place have asked for, up to a limit. It
// drops those that have not asked for placeKept.
func (u *usage) aheadLocked(p *Place, limit float64, now time.Time) (sum float64) {
	for next := u.queue.Front(); next != nil && next != p.element && sum < limit; {
		e := next
		next = e.Next()
		if w := e.Value.(waiter); now.Sub(w.asked) < placeKept {
			sum += w.amount
			continue
		}
		u.queue.Remove(e)
		e.Value = nil // tells its Place
	}
	return min(sum, limit)
}

// Leave gives up the place, if there is one.
func (p *Place) Leave() {
	if u := p.usage; u != nil {
		u.mu.Lock()
		defer u.mu.Unlock()
		p.leaveLocked()
	}
}

func (p *Place) leaveLocked() {
	if p.usage != nil {
		p.usage.queue.Remove(p.element) // does nothing if it was dropped
		*p = Place{}
	}
}
