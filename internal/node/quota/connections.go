package quota

import (
	"net/netip"
	"time"

	"chronik/internal/cluster/metadata"
)

// connections is the resource of new connections. Its identity has the IP address as the user, or
// nothing for all addresses.
const connections = resources

// Admit reports whether a new connection from an IP address is within the quota of that address,
// and counts the connection only if so, so that retries do not make a refused client wait longer.
func (t *Tracker) Admit(q *metadata.Quotas, ip netip.Addr, now time.Time) bool {
	if q == nil || q.Len() == 0 {
		return true
	}
	name := ip.String()
	rate, ok := q.Of(metadata.QuotaEntity{IP: metadata.QuotaPart{Name: name}})[metadata.ConnectionCreationRateQuota]
	if !ok {
		if rate, ok = q.Of(metadata.QuotaEntity{IP: metadata.QuotaPart{Default: true}})[metadata.ConnectionCreationRateQuota]; !ok {
			return true
		}
	}
	l := &limit{rate: rate, of: identity{resource: connections, user: name}}
	if t.left(l, now) < 1 {
		return false
	}
	t.add(l, 1, now)
	return true
}

// Accepted counts a new connection and returns the time to wait before the next connection, so that
// there are no more than rate each second.
func (t *Tracker) Accepted(rate float64, now time.Time) time.Duration {
	return t.pause(&limit{rate: rate, of: identity{resource: connections}}, 1, now)
}
