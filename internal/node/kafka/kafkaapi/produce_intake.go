package kafkaapi

import (
	"context"
	"math"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/kafka/intake"
)

// On an overloaded node, a batch waits for its turn before it is appended, and is refused if its
// client would time out before the acknowledgement; see package intake.

// The error is REQUEST_TIMED_OUT because all producers retry it. They read it as "perhaps stored",
// which is cautious, but never wrong. NOT_ENOUGH_REPLICAS would mean "not stored" to them, and send
// operators to look for a failed replica.
var (
	errOverloaded = kafka.ErrRequestTimedOut.With("the records were not stored, because the node is overloaded: " +
		"producers send more than its disk or its followers can write; retry, and see `chronik cluster status`")
	errHungUp = kafka.ErrRequestTimedOut.With("the records were not stored, because the connection was closed")
)

// produceTurn is a request's state for the intake.
type produceTurn struct {
	intake.Pass
	ctx    context.Context // ends with the connection
	giveUp time.Time       // from when its batches may be refused; zero for never
	began  time.Time       // when the first of several batches was admitted
	place  intake.Place    // for a request without a connection
}

func (p *produce) startIntake(ctx context.Context, timeout time.Duration) {
	t := &p.turn
	*t = produceTurn{ctx: ctx}
	t.Pass = intake.Pass{Gate: p.h.Intake, Place: &t.place, Timeout: timeout, Bytes: p.recordBytes()}
	if p.r.Conn != nil {
		t.Place = &p.r.Conn.place
	}
	if p.req.Acks == 0 { // the client would not retry
		t.Timeout = math.MaxInt64
		return
	}
	client := intake.Client{Timeout: timeout, Delayed: p.r.Delayed, DelayedMax: p.r.DelayedMax}
	if conn := p.r.Conn; conn != nil {
		client.Librdkafka = conn.IsLibrdkafka()
		client.Franz = conn.software.library == franzGo
		client.SocketTimeout = conn.software.socketTimeout
	}
	t.giveUp = t.Expect(client, p.received)
}

// recordBytes returns the size of all batches of the request.
func (p *produce) recordBytes() (bytes int64) {
	for i := range p.req.Topics {
		for j := range p.req.Topics[i].Partitions {
			bytes += int64(len(p.req.Topics[i].Partitions[j].Records))
		}
	}
	return bytes
}

// awaitTurn returns nil once a batch may be appended.
func (p *produce) awaitTurn(b intake.Batch) error {
	t := &p.turn
	if p.checks {
		return nil
	}
	if p.stalled() {
		t.Refused()
		return errOverloaded
	}
	if !t.Enter(b) {
		p.hold.Release() // the room may have to come from the request's own batches
		began := p.h.Clock.Now()
		admitted := t.Wait(t.ctx, b, t.giveUp)
		p.r.Delayed += p.h.Clock.Now().Sub(began)
		if !admitted {
			p.extendDeadline()
			return errOverloaded
		}
	}
	if t.began.IsZero() && int64(b.Bytes) < t.Bytes {
		t.began = p.h.Clock.Now()
	}
	p.extendDeadline()
	// A client that leaves after a long wait has timed out, and sends the batch again. One that
	// leaves sooner has not waited for its response, and expects the batch to be stored.
	if p.req.Acks != 0 && p.r.Delayed >= t.Timeout/3 && p.r.Conn.hungUp() {
		return errHungUp
	}
	return nil
}

// stalled reports whether the request's own appends have used up its patience. They can block
// although the windows have room: with sync=background, the kernel throttles the writes.
func (p *produce) stalled() bool {
	t := &p.turn
	if t.began.IsZero() || t.giveUp.IsZero() {
		return false
	}
	now := p.h.Clock.Now()
	return now.After(t.giveUp) && now.Sub(t.began) >= minWait
}

// extendDeadline gives a request more time for its acknowledgement, if its client may wait longer.
func (p *produce) extendDeadline() {
	if p.req.Acks != 0 {
		p.deadline = p.received.Add(p.turn.AcknowledgeWithin())
	}
}

func (c *Conn) hungUp() bool { return c != nil && c.HungUp != nil && c.HungUp() }
