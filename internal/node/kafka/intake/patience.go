package intake

import "time"

// A client's timeout runs while its batch waits. If the batch were appended just before that ends,
// or afterwards, the client would send it again, and it would be stored twice. So a batch that has
// waited for too long is refused. But the retry reorders the records of a producer without
// idempotence, so the refusal comes as late as is safe.
//
// A batch may wait for half of its timeout. The rest covers a disk that suddenly becomes much
// slower, or writes a checkpoint. librdkafka has more time than it says, and no idempotence by
// default. Its batches may wait for two thirds of their timeout, and beyond that as long as they
// can be acknowledged within it. The node relies on the extra time only while a replica stalls,
// because users do lower that limit, and overload alone must not cause duplicates. Once a
// connection has had a refusal, its order is lost, and waiting longer would gain nothing.
const (
	// patienceMin is how long a request may wait however late it is, so that only real overload
	// refuses it.
	patienceMin = 25 * time.Millisecond
	// refusalMemory is how long a connection's batches are refused early after a refusal.
	refusalMemory = time.Minute

	// librdkafka does not time out with its requests' timeout, by default librdkafkaTimeout, but
	// with socket.timeout.ms, by default librdkafkaLimit. The node cannot see that setting.
	librdkafkaTimeout = 30 * time.Second
	librdkafkaLimit   = 60 * time.Second
	// franzOverhead is how much longer than it says franz-go waits by default. It is idempotent by
	// default too, so a wrong guess causes no duplicate.
	franzOverhead = 10 * time.Second
)

// Client is what the node knows about the time that a request has.
type Client struct {
	Timeout    time.Duration // as stated in the request
	Librdkafka bool
	Franz      bool // franz-go
	// Delayed estimates how long the request had waited before the node read it. With librdkafka,
	// it may have been twice as long.
	Delayed time.Duration
	// DelayedMax is the longest that it can have waited.
	DelayedMax time.Duration
}

// Expect tells the pass when its client will time out. It returns the deadline for [Pass.Wait].
func (p *Pass) Expect(c Client, received time.Time) (deadline time.Time) {
	// Who has lowered one of librdkafka's two timeouts may have lowered the other, too.
	p.patient = c.Librdkafka && c.Timeout >= librdkafkaTimeout
	p.expires = received.Add(c.Timeout - c.Delayed)
	switch {
	case c.Franz:
		p.expires = p.expires.Add(min(franzOverhead, c.Timeout))
	case p.patient:
		p.expires = received.Add(librdkafkaLimit - max(c.Delayed, c.DelayedMax))
	}
	patience := c.Timeout / 2
	if c.Librdkafka {
		patience = min(c.Timeout, librdkafkaTimeout) * 2 / 3
	}
	return received.Add(max(patience-c.Delayed, patienceMin))
}

// AcknowledgeWithin returns how long a request with a timeout may take in all, if it is
// [Pass.Queued]. A response that reports a timeout after an append causes a duplicate, and by
// default, librdkafka and franz-go wait twice as long as they say.
func AcknowledgeWithin(timeout time.Duration) time.Duration { return 2 * timeout }

// stallsLocked reports whether one of some replicas stalls.
func (g *Gate) stallsLocked(among Replicas) bool {
	for i := range members(among) {
		if g.mu.paces[i].stalls() {
			return true
		}
	}
	return false
}

// expiryLocked returns the time by which a request must be acknowledged; zero if it is unknown.
func (g *Gate) expiryLocked(p *Pass) time.Time {
	if p.patient && !g.stallsLocked(p.needs) {
		return p.expires.Add(librdkafkaTimeout - librdkafkaLimit)
	}
	return p.expires
}

// latencyAllowedLocked returns how long a batch may be expected to take if it is appended now. That
// leaves a margin for a replica that becomes slower.
func (g *Gate) latencyAllowedLocked(p *Pass) time.Duration {
	left := p.Timeout
	if expiry := g.expiryLocked(p); !expiry.IsZero() {
		left = expiry.Sub(g.mu.updated)
	}
	return left / 5 * 3
}

// overdueLocked reports whether a waiter must be refused.
func (g *Gate) overdueLocked(w *waiter, now time.Time) bool {
	p := w.pass
	switch {
	case w.deadline.IsZero() || !now.After(w.deadline):
		return false
	case !p.patient || now.Sub(p.Place.refused) < refusalMemory:
		return true
	}
	var latency time.Duration
	for i := range members(p.needs) {
		latency = max(latency, g.mu.paces[i].proven.took)
	}
	reserve := max(latency, settleTime) + settleTime
	if g.stallsLocked(p.needs) {
		// One long stall looks like a lasting latency, so that does not take all of the time.
		reserve = min(max(2*latency, librdkafkaLimit/4), librdkafkaLimit/2)
	}
	return now.After(g.expiryLocked(p).Add(-reserve))
}
