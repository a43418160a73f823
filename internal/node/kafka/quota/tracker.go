package quota

import (
	"container/list"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
)

// Resource is what a quota limits.
type Resource int

// The resources.
const (
	Produce   Resource = iota // bytes of requests per second
	Fetch                     // bytes of responses per second
	Requests                  // time to process requests, in percent
	Mutations                 // created and deleted partitions per second
	resources
)

var keys = [resources]string{
	metadata.ProducerByteRateQuota, metadata.ConsumerByteRateQuota,
	metadata.RequestPercentageQuota, metadata.ControllerMutationRateQuota,
}

// Tracker measures the clients of a node.
type Tracker struct {
	mu struct {
		sync.Mutex
		usages map[identity]*usage
		quotas *metadata.Quotas // passed to the last call of Update
		limit  int              // when there are this many usages, the unused ones are removed
	}
}

// identity identifies a client whose usage is measured. A quota for a user applies to all its
// client IDs together, and a quota for a client ID to all its users together.
type identity struct {
	resource       Resource
	user, clientID string
	entity         metadata.QuotaEntity // the entity that has the quota
}

// New returns a Tracker.
func New() *Tracker {
	t := &Tracker{}
	t.mu.usages, t.mu.limit = map[identity]*usage{}, usagesMin
	return t
}

const usagesMin = 1000

// Client has the quotas of a user and client ID. A Client is immutable; a nil Client has no quotas.
type Client struct {
	quotas         *metadata.Quotas
	user, clientID string
	limits         [resources]limit
}

type limit struct {
	rate  float64 // 0 means no quota
	of    identity
	usage atomic.Pointer[usage]
}

// Client returns the quotas of a user and client ID. It returns last, the result of the previous
// call, if nothing has changed.
func (t *Tracker) Client(last *Client, q *metadata.Quotas, user, clientID string) *Client {
	if q == nil || q.Len() == 0 {
		return nil
	}
	if last != nil && last.quotas == q && last.user == user && last.clientID == clientID {
		return last
	}
	c := &Client{quotas: q, user: user, clientID: clientID}
	for r := range resources {
		rate, e, ok := q.Client(keys[r], user, clientID)
		if !ok {
			continue
		}
		of := identity{resource: r, entity: e}
		if !e.User.Absent() {
			of.user = user
		}
		if !e.ClientID.Absent() {
			of.clientID = clientID
		}
		c.limits[r].rate, c.limits[r].of = rate, of
	}
	return c
}

// Changed reports whether the client's quotas in q differ from the quotas in c.
func (t *Tracker) Changed(c *Client, q *metadata.Quotas) bool {
	now := t.Client(c, q, c.user, c.clientID)
	if now == nil {
		return true
	}
	for r := range resources {
		if now.limits[r].rate != c.limits[r].rate {
			return true
		}
	}
	return false
}

// Update forgets the excess use of quotas that were removed or changed, so that it does not count
// if such a quota is set again. It does nothing if q is the same as in the last call.
func (t *Tracker) Update(q *metadata.Quotas, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if q == nil || q == t.mu.quotas {
		return
	}
	t.mu.quotas = q
	for of, u := range t.mu.usages {
		if of.resource != connections {
			u.add(0, q.Of(of.entity)[keys[of.resource]], now) // a rate of 0, for a removed quota, resets the usage
		}
	}
}

// Limited reports whether the client has a quota for a resource.
func (c *Client) Limited(r Resource) bool { return c != nil && c.limits[r].rate > 0 }

// Use adds to the client's use of a resource, and returns how long it must pause.
func (t *Tracker) Use(c *Client, r Resource, amount float64, now time.Time) time.Duration {
	if !c.Limited(r) {
		return 0
	}
	return t.pause(&c.limits[r], amount, now)
}

func (t *Tracker) pause(l *limit, amount float64, now time.Time) time.Duration {
	return l.over(t.add(l, amount, now))
}

// over returns the time until the quota's rate has reduced a usage of level to what a client may
// use in one burst.
func (l *limit) over(level float64) time.Duration {
	return time.Duration(min(max(level/l.rate-burst.Seconds(), 0), pauseMax.Seconds()) * float64(time.Second))
}

func (t *Tracker) left(l *limit, now time.Time) float64 {
	return max(0, l.rate*burst.Seconds()-t.add(l, 0, now))
}

// add adds an amount to the client's usage and returns the new level: the usage that the quota's
// rate has not covered yet.
func (t *Tracker) add(l *limit, amount float64, now time.Time) float64 {
	_, level := t.addTo(l, amount, now)
	return level
}

// addTo is like add, and also returns the measurement.
func (t *Tracker) addTo(l *limit, amount float64, now time.Time) (*usage, float64) {
	for {
		u := l.usage.Load()
		if u == nil {
			u = t.usage(l.of, now)
			l.usage.Store(u)
		}
		if level, ok := u.add(amount, l.rate, now); ok {
			return u, level
		}
		l.usage.CompareAndSwap(u, nil) // the tracker has dropped this measurement meanwhile
	}
}

// pauseMax keeps the results for tiny quotas within the range of a duration.
const pauseMax = 24 * time.Hour

// usage returns the measurement of a client's usage, and creates it if there is none.
func (t *Tracker) usage(of identity, now time.Time) *usage {
	t.mu.Lock()
	defer t.mu.Unlock()
	if u := t.mu.usages[of]; u != nil {
		return u
	}
	if len(t.mu.usages) >= t.mu.limit { // clients choose their IDs, so the map could grow without bound
		maps.DeleteFunc(t.mu.usages, func(_ identity, u *usage) bool { return u.remove(now) })
		t.mu.limit = max(usagesMin, 2*len(t.mu.usages))
	}
	u := &usage{}
	t.mu.usages[of] = u
	return u
}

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
	rate    float64 // the quota that was passed to the last call of add
	removed bool
	queue   list.List // of waiter; see turns.go
}

// add adds an amount and returns the new level of the leaky bucket. ok is false if the usage was
// removed from its tracker.
func (u *usage) add(amount, rate float64, now time.Time) (level float64, ok bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.removed {
		return 0, false
	}
	if rate != u.rate { // usage that the previous quota allowed must not cause a pause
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

// connections is the Resource that limits the rate of new connections. Its identity has the IP
// address in place of a user name, or no name for the limit on all addresses together.
const connections = resources

// Admit reports whether a new connection from an IP address is within the quota of that address,
// and counts the connection only if so, so that retries do not make a refused client wait longer.
func (t *Tracker) Admit(q *metadata.Quotas, ip netip.Addr, now time.Time) bool {
	if q == nil || q.Len() == 0 {
		return true
	}
	name, rate, ok := connectionRate(q, ip)
	if !ok {
		return true
	}
	l := &limit{rate: rate, of: identity{resource: connections, user: name}}
	if t.left(l, now) < 1 {
		return false
	}
	t.add(l, 1, now)
	return true
}

// connectionRate returns the quota of an IP address, and the address for which its connections
// count. ok is false if there is no quota.
func connectionRate(q *metadata.Quotas, ip netip.Addr) (name string, rate float64, ok bool) {
	of := func(part metadata.QuotaPart) (float64, bool) {
		rate, ok := q.Of(metadata.QuotaEntity{IP: part})[metadata.ConnectionCreationRateQuota]
		return rate, ok
	}
	name = ip.String()
	if rate, ok := of(metadata.QuotaPart{Name: name}); ok {
		return name, rate, true
	}
	if other, covered := acl.Covering(ip); covered {
		if rate, ok := of(metadata.QuotaPart{Name: other.String()}); ok {
			return other.String(), rate, true
		}
	}
	rate, ok = of(metadata.QuotaPart{Default: true})
	return name, rate, ok
}

// Accepted counts a new connection and returns the time to wait before the next connection, so that
// there are no more than rate each second.
func (t *Tracker) Accepted(rate float64, now time.Time) time.Duration {
	return t.pause(&limit{rate: rate, of: identity{resource: connections}}, 1, now)
}
