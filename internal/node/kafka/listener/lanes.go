package listener

import (
	"sync/atomic"

	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
)

// lane is the memory for the large answers of some APIs; see [kafkaapi.Lane]. A reply waits for
// its estimate, and once it has encoded the answer, keeps only that until the client has read it.
//
// A lane must not hold up other requests. So its answers do not count against Server.responses, for
// which Fetch may wait. And its requests get only a part of Server.decoded while they wait; further
// ones wait before they are decoded.
type lane struct {
	answers   *wire.Budget
	unsent    atomic.Int64 // the part of answers that is encoded
	unsentMax int64        // from here on, the largest answers wait for clients to read

	requests    *wire.Budget
	requestsMax int64
}

func newLane(limits Limits) *lane {
	requestsMax := largeDecoded(limits.DecodedInFlightBytes) / 4
	return &lane{
		answers: wire.NewBudget(limits.ResponsesInFlightBytes), unsentMax: limits.ResponsesInFlightBytes / 2,
		requests: wire.NewBudget(requestsMax), requestsMax: requestsMax,
	}
}

// awaitsReaders reports whether answers wait for memory that only clients can free, by reading. l
// may be nil.
func (l *lane) awaitsReaders() bool {
	return l != nil && l.answers.Waiting() && l.unsent.Load() >= l.unsentMax
}

// laneUse is what a request holds in its lane.
type laneUse struct {
	*lane     // nil for a request without one
	request   int64
	answer    int64
	abandoned bool // the connection has ended while the reply waited
}

// enterLane waits until the lane of a request, if it has one, has room for its decoded bytes.
func (c *connection) enterLane(it *inflight, decoded int64) error {
	l := c.server.lanes[kafkaapi.LaneOf(it.key)]
	if l == nil {
		return nil
	}
	it.use.lane = l
	it.request.Reserve = func(bytes int64) bool { return c.reserveAnswer(&it.use, bytes) }
	if decoded <= smallDecoded {
		return nil
	}
	n := min(decoded, l.requestsMax)
	if err := l.requests.Acquire(n, c.ctx.Done()); err != nil {
		return err
	}
	it.use.request = n
	return nil
}

// reserveAnswer implements [kafkaapi.Request.Reserve].
func (c *connection) reserveAnswer(u *laneUse, bytes int64) bool {
	c.flush() // the connection's previous answer may hold the memory
	reserved, err := u.answers.AcquireLarge(bytes, c.ctx.Done())
	u.answer, u.abandoned = reserved, err != nil
	return err == nil
}

// release frees the memory of a request whose answer is encoded, or will never be.
func (u *laneUse) release() {
	if u.lane != nil {
		u.requests.Release(u.request)
		u.answers.Release(u.answer)
		u.request, u.answer = 0, 0
	}
}
