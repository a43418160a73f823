package listener

import (
	"encoding/binary"
	"fmt"
	"math"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/quota"
)

const (
	// pauseMax limits how long a connection is not read, so that the client's next request does not
	// time out.
	//
	// A shorter pause alone would not enforce the quota. Suppose that a client with a quota of 1
	// MB/s owes a pause of 100 s. It is paused for 30 s, and could then send another large request.
	// So while a client owes more than pauseMax, requests that would use more of the quota are
	// refused, and its connections take turns.
	pauseMax = 30 * time.Second
	// throttleMax bounds the throttle time in a response, because removing a quota cannot shorten a
	// time that the client has already received.
	throttleMax = 15 * time.Second
	// pauseCheck is the interval at which a paused connection looks for changed quotas.
	pauseCheck = time.Second
	// refusedBytesMax limits the requests that are refused between two pauses. It is about what the
	// two sockets of a connection hold.
	refusedBytesMax = 16 << 20
)

// clientQuotas returns the quotas in the metadata; nil while the node has none.
func (s *Server) clientQuotas() *metadata.Quotas {
	if s.opts.Quotas == nil {
		return nil
	}
	return s.opts.Quotas()
}

// charge applies the client's quotas to a request of size bytes before it is dispatched.
func (c *connection) charge(it *inflight, size int) {
	if c.api.Principal == "" { // not authenticated
		return
	}
	s := c.server
	c.quotas = s.quotas.Client(c.quotas, s.clientQuotas(), strings.TrimPrefix(c.api.Principal, "User:"), c.clientID)
	it.quotas = c.quotas
	switch {
	case c.quotas == nil:
	case strictMutations[it.key] > 0 && c.quotas.Limited(quota.Mutations):
		it.request.Mutate = c.limitMutations(it, it.version >= strictMutations[it.key])
	case (it.key == metadataKey || it.key == streamsGroupHeartbeatKey) && c.quotas.Limited(quota.Mutations):
		it.request.Mutate = s.refuseMutations(it.quotas) // these requests create topics as a side effect
	case it.key == produceKey:
		it.request.OverQuota = c.chargeProduce(it, size)
	case fetches(it.key) && c.quotas.Limited(quota.Fetch):
		it.request.Fetchable = c.limitFetch(it)
	}
	if (fetches(it.key) || it.key == listOffsetsKey) && c.quotas.Limited(quota.Requests) {
		it.request.Worked = &c.work.total
	}
}

// chargeProduce charges the client for a Produce request, or refuses it. The error is
// REQUEST_TIMED_OUT because all producers retry it; librdkafka does not retry
// THROTTLING_QUOTA_EXCEEDED.
func (c *connection) chargeProduce(it *inflight, size int) error {
	var turn time.Duration
	if it.answered() && it.quotas.Limited(quota.Produce) {
		ask := quota.Ask{Resource: quota.Produce, Amount: float64(size), Debt: pauseMax}
		turn, _ = c.server.quotas.Turn(it.quotas, &c.producePlace, ask, it.began)
	}
	if turn == 0 {
		c.pause(it, quota.Produce, float64(size), it.began)
		return nil
	}
	turn = max(turn+time.Millisecond, time.Second)
	// A client that times out loses its place with its connection. Most do not send while
	// throttled.
	patience := throttleMax + max(clock.Millis(int64(it.produce.TimeoutMillis)), 0)/2
	c.wait(it, quota.Produce, min(turn, patience), it.began)
	return kafka.ErrRequestTimedOut.With("the quota producer_byte_rate is exceeded; retry in %v",
		turn.Round(time.Second))
}

// countRefused updates refusedBytes for a request that has been charged.
func (c *connection) countRefused(it *inflight, size int) {
	if it.request.OverQuota == nil {
		c.refusedBytes = 0
		return
	}
	c.refusedBytes += size
}

// refusesMore reports whether the next request is read without a pause, because it was sent behind
// one that the quota has refused. With a pause after each, the third request in flight would time
// out. And the turn would go to a later batch than the one that was refused first, which an
// idempotent producer cannot store.
func (c *connection) refusesMore() bool {
	if c.refusedBytes > 0 && c.refusedBytes < refusedBytesMax && c.hasUnread() {
		return true
	}
	c.refusedBytes = 0
	return false
}

// hasUnread reports whether the next request has begun to arrive.
func (c *connection) hasUnread() bool {
	if c.reader.Buffered() {
		return true
	}
	return c.delays.unread != nil && c.delays.unread() > 0
}

// limitFetch returns the function that limits the size of a Fetch response to the rest of the
// quota. A client that has used up its quota gets an empty response, which does not count, and
// pauses until it can fetch one second's quota at once. The function runs in the request's reply.
func (c *connection) limitFetch(it *inflight) func(maxBytes int) int {
	return func(maxBytes int) int {
		now := c.server.opts.Clock.Now()
		ask := quota.Ask{Resource: quota.Fetch, Amount: float64(maxBytes), Partial: true}
		turn, left := c.server.quotas.Turn(it.quotas, &c.fetchPlace, ask, now)
		if c.wait(it, quota.Fetch, turn, now) > 0 {
			it.request.Fetchable = nil
			return 0
		}
		return int(min(float64(maxBytes), max(1, left)))
	}
}

// strictMutations maps each API key to the first version in which clients understand
// THROTTLING_QUOTA_EXCEEDED (KIP-599).
var strictMutations = map[int16]int16{19: 6, 20: 5, 37: 3} // CreateTopics, DeleteTopics, CreatePartitions

// limitMutations returns the function that charges the client for created and deleted partitions.
// Old clients, which do not understand THROTTLING_QUOTA_EXCEEDED, are paused instead, as long as
// that enforces the quota. The function runs in the request's reply.
func (c *connection) limitMutations(it *inflight, strict bool) func(partitions int) error {
	return func(partitions int) error {
		now := c.server.opts.Clock.Now()
		if !strict && c.server.quotas.Use(it.quotas, quota.Mutations, 0, now) <= pauseMax {
			c.pause(it, quota.Mutations, float64(partitions), now)
			return nil
		}
		if d := c.pause(it, quota.Mutations, 0, now); d > 0 {
			return mutationsExceeded(d)
		}
		c.server.quotas.Use(it.quotas, quota.Mutations, float64(partitions), now)
		return nil
	}
}

// refuseMutations is like limitMutations, but the client does not pause if its quota is exceeded.
// This is for clients without a connection and, as in Apache Kafka, for topics that are created as
// a side effect: the topic is missing, and the client asks again.
func (s *Server) refuseMutations(quotas *quota.Client) func(partitions int) error {
	return func(partitions int) error {
		now := s.opts.Clock.Now()
		if d := s.quotas.Use(quotas, quota.Mutations, 0, now); d > 0 && partitions > 0 {
			return mutationsExceeded(d)
		}
		s.quotas.Use(quotas, quota.Mutations, float64(partitions), now)
		return nil
	}
}

func mutationsExceeded(wait time.Duration) error {
	return kafka.ErrThrottlingQuotaExceeded.With("the quota controller_mutation_rate is exceeded; retry in %v", wait.Round(time.Millisecond))
}

// chargeTime applies the quota of processing time after a request was dispatched. The time spent on
// the response is charged later, when it is sent. The time that the handler has waited is free.
func (c *connection) chargeTime(it *inflight, waited time.Duration) {
	if it.timed() {
		now := c.server.opts.Clock.Now()
		c.pause(it, quota.Requests, percent(now.Sub(it.began)-waited), now)
	}
}

// timed reports whether the processing time of the request counts for a quota. As in Apache Kafka,
// the time of a Produce with acks=0 does not count: without a response, the client cannot learn how
// long to wait.
func (it *inflight) timed() bool {
	return it.quotas.Limited(quota.Requests) && it.answered()
}

// answered reports whether the client expects a response to the request.
func (it *inflight) answered() bool { return it.key != produceKey || it.produce.Acks != 0 }

func percent(d time.Duration) float64 { return 100 * d.Seconds() }

// pause adds to the client's use of a resource, and makes the client wait if its quota is exceeded.
func (c *connection) pause(it *inflight, r quota.Resource, amount float64, now time.Time) time.Duration {
	return c.wait(it, r, c.server.quotas.Use(it.quotas, r, amount, now), now)
}

// wait makes the client wait: the response says for how long, and no request is read from the
// connection in that time (KIP-219). wait returns the full time, without the caps pauseMax and
// throttleMax. The pause after a request without a response is unbounded, because refusing the next
// request would lose its records.
func (c *connection) wait(it *inflight, r quota.Resource, d time.Duration, now time.Time) time.Duration {
	if r == quota.Requests {
		d = min(d, time.Second) // cap the pause, as KIP-124 does
	}
	if d <= 0 {
		return 0
	}
	c.server.counters.throttled[r].Add(1)
	c.noteThrottled(it, r)
	it.throttle = max(it.throttle, min(d, throttleMax))
	pause := d
	if it.answered() {
		pause = min(d, pauseMax)
	}
	until := int64(now.Add(pause).Sub(c.opened))
	c.pausedBy.Store(it.quotas)
	for {
		before := c.pausedUntil.Load()
		if before >= until || c.pausedUntil.CompareAndSwap(before, until) {
			return d
		}
	}
}

// liftPause ends the pause if the quotas that caused it have changed, and reports whether the pause
// was ended.
func (c *connection) liftPause() bool {
	until := c.pausedUntil.Load()
	return until > 0 && c.server.quotas.Changed(c.pausedBy.Load(), c.server.clientQuotas()) && c.pausedUntil.CompareAndSwap(until, 0)
}

// awaitQuota waits until the client may send requests again, or its quotas have changed.
func (c *connection) awaitQuota() {
	for until := c.pausedUntil.Load(); until > 0; until = c.pausedUntil.Load() {
		left := time.Duration(until) - c.server.opts.Clock.Now().Sub(c.opened)
		if left <= 0 || c.liftPause() {
			c.pausedUntil.CompareAndSwap(until, 0)
			continue
		}
		if !pace.SleepOrWake(c.ctx, c.server.opts.Clock, min(left, pauseCheck), c.server.draining) || c.draining.Load() {
			return
		}
	}
}

// throttle sets the response's throttle time. It first charges the client for fetched bytes, and
// for the time spent on responses since the previous response.
func (c *connection) throttle(it *inflight, response *kafkaapi.Response) {
	if it.quotas == nil {
		return
	}
	now := c.server.opts.Clock.Now()
	if it.request.Fetchable != nil && response.Payload != nil {
		c.server.quotas.Use(it.quotas, quota.Fetch, float64(response.Payload.Size()), now)
	}
	if worked := c.work.take(); it.timed() {
		c.pause(it, quota.Requests, percent(worked), now)
	}
	if it.throttle == 0 {
		return
	}
	millis := int32((it.throttle + time.Millisecond - 1) / time.Millisecond)
	switch m := response.Message.(type) {
	case kmsg.SetThrottleResponse:
		m.SetThrottle(millis)
	case nil:
		if fetches(it.key) && response.Payload != nil { // the body of a Fetch response begins with the throttle time
			binary.BigEndian.PutUint32(response.Payload.Parts[0].Bytes, uint32(millis))
		}
	}
}

// admitRate returns why a new connection exceeds the connection rate of its IP address; "" if the
// connection is within the rate.
func (s *Server) admitRate(ip netip.Addr) string {
	if s.quotas.Admit(s.clientQuotas(), ip, s.opts.Clock.Now()) {
		return ""
	}
	return "connection_creation_rate of the address"
}

// paceConnections waits after a new connection while connections arrive faster than
// max.connection.creation.rate. Further connections wait in the kernel's queue.
func (s *Server) paceConnections() {
	rate := s.opts.ConnectionLimits().Rate
	if rate == 0 || rate == math.MaxInt32 {
		return
	}
	if wait := s.quotas.Accepted(float64(rate), s.opts.Clock.Now()); wait > 0 {
		s.opts.Refusals.Note(api.RefusalKind{Error: api.Throttled}, fmt.Sprintf("new connections wait for max.connection.creation.rate=%d", rate))
		pace.SleepOrWake(s.ctx, s.opts.Clock, wait, s.draining)
	}
}

// stopwatch adds up the time that a connection spends on responses, for a client with a quota of
// processing time.
type stopwatch struct {
	clock clock.Clock
	on    bool
	total time.Duration
}

// begin returns the current time, or zero if the stopwatch is off.
func (w *stopwatch) begin() (now time.Time) {
	if w.on {
		now = w.clock.Now()
	}
	return now
}

// end adds the time since began, unless began is zero.
func (w *stopwatch) end(began time.Time) {
	if !began.IsZero() {
		w.total += w.clock.Now().Sub(began)
	}
}

// take returns the total and resets it.
func (w *stopwatch) take() time.Duration {
	total := w.total
	w.total = 0
	return total
}

// timedSocket is the socket of a TLS connection. It measures how long writes wait for the client.
type timedSocket struct {
	net.Conn
	clock  clock.Clock
	waited atomic.Int64 // nanoseconds
}

// promptWrite is the threshold above which a write counts as having waited for the client.
const promptWrite = time.Millisecond

func (s *timedSocket) Write(b []byte) (int, error) {
	began := s.clock.Now()
	n, err := s.Conn.Write(b)
	if took := s.clock.Now().Sub(began); took > promptWrite {
		s.waited.Add(int64(took))
	}
	return n, err
}
