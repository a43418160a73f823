package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"chronik/internal/base/kafka"
)

// call sends a call to the peer and waits for the response.
func (c *control) call(ctx context.Context, m Method, body []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	w := &waiter{answered: make(chan struct{})}
	id, err := c.sendCall(ctx, w, m, body)
	if err != nil {
		return nil, err
	}
	select {
	case <-w.answered:
	case <-ctx.Done():
		c.mu.Lock()
		_, waiting := c.mu.calls[id]
		delete(c.mu.calls, id)
		c.mu.Unlock()
		if waiting {
			return nil, fmt.Errorf("%w: no response from broker %d to %s: %w", ErrOutcomeUnknown, c.identity().Broker, m, ctx.Err())
		}
		<-w.answered // the response has just arrived
	}
	if w.err != nil {
		return nil, w.err
	}
	return decodeAnswer(c.identity().Broker, m, w.status, w.body)
}

func (c *control) sendCall(ctx context.Context, w *waiter, m Method, body []byte) (uint64, error) {
	limits := &c.node.opts.Limits
	if len(body) > limits.ControlFrame-callHead {
		return 0, fmt.Errorf("%w: %s of %d bytes exceeds the limit of %d", ErrNotSent, m, len(body), limits.ControlFrame-callHead)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.calls) >= limits.Calls {
		return 0, fmt.Errorf("%w: %d calls to broker %d are pending", ErrNotSent, len(c.mu.calls), c.identity().Broker)
	}
	id := c.mu.lastCall + 1
	var head [callHead]byte
	binary.LittleEndian.PutUint64(head[:], id)
	head[8] = byte(m)
	binary.LittleEndian.PutUint32(head[9:], millisLeft(ctx))
	if !c.sendLocked(frameCall, true, head[:], body) {
		return 0, fmt.Errorf("%w: the connection to %s has ended, or its queue is full", ErrNotSent, c.identity())
	}
	c.mu.lastCall = id
	c.mu.calls[id] = w
	return id, nil
}

// millisLeft returns the time until the deadline in milliseconds, rounded up; 0 without a deadline.
func millisLeft(ctx context.Context) uint32 {
	deadline, ok := ctx.Deadline()
	if !ok {
		return 0
	}
	left := (time.Until(deadline) + time.Millisecond - 1) / time.Millisecond
	return uint32(min(max(left, 1), math.MaxUint32))
}

// run starts the handler of a received call, or responds that the call cannot run.
func (c *control) run(id uint64, m Method, millis uint32, body []byte, release func()) error {
	handler := c.node.handlers[m].Load()
	self := c.node.Self().Broker
	var why string
	switch {
	case handler == nil:
		why = fmt.Sprintf("broker %d has no handler for %s", self, m)
	case !c.admitCall():
		why = fmt.Sprintf("broker %d has too many running calls (limit %d per peer)", self, c.node.opts.Limits.Calls)
	}
	if why != "" {
		release()
		return c.answer(id, statusNotRun, []byte(why))
	}
	from := c.identity()
	c.node.goroutines.Go(func() {
		ctx, cancel := c.ctx, context.CancelFunc(func() {})
		if millis > 0 {
			ctx, cancel = context.WithTimeout(ctx, time.Duration(millis)*time.Millisecond)
		}
		result, err := handler.serve(ctx, from, body)
		interrupted := err != nil && ctx.Err() != nil
		cancel()
		release()
		c.callDone()
		if interrupted {
			return // the caller has given up, or gets ErrOutcomeUnknown because the connection ended
		}
		status, payload := encodeResult(result, err)
		if len(payload) > c.node.opts.Limits.ControlFrame-9 {
			status, payload = statusError, fmt.Appendf(nil, "response of %d bytes exceeds the limit", len(payload))
		}
		answer := c.answer
		if (m == ClientCall || m == ClientGet) && len(payload) > clientAnswerSmall {
			answer = c.answerIfRoom
		}
		if err := answer(id, status, payload); err != nil {
			c.close(err)
		}
	})
	return nil
}

// clientAnswerSmall is the size up to which the response to a client's forwarded request is queued
// even on a busy connection; see answerIfRoom.
const clientAnswerSmall = 16 << 10

// answerIfRoom is like answer, but responds with an error if more than a quarter of the queue is in
// use. Large responses for clients must not fill the queue, which Raft and heartbeats need, too.
func (c *control) answerIfRoom(id uint64, status byte, payload []byte) error {
	var head [9]byte
	binary.LittleEndian.PutUint64(head[:], id)
	head[8] = status
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.pending) > c.node.opts.Limits.ControlQueue/4 {
		head[8], payload = statusError, []byte("the connection between the nodes is busy")
	}
	if !c.sendLocked(frameAnswer, true, head[:], payload) {
		return errNotReading
	}
	return nil
}

// admitCall counts a handler that is about to start. It returns false if too many are running, for
// this peer or in total.
func (c *control) admitCall() bool {
	limit := c.node.opts.Limits.Calls
	if c.node.running.Add(1) > int64(4*limit) {
		c.node.running.Add(-1)
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.running >= limit {
		c.node.running.Add(-1)
		return false
	}
	c.mu.running++
	return true
}

func (c *control) callDone() {
	c.node.running.Add(-1)
	c.mu.Lock()
	c.mu.running--
	c.mu.Unlock()
}

// answer queues a response. A peer that does not read its responses is disconnected.
func (c *control) answer(id uint64, status byte, payload []byte) error {
	var head [9]byte
	binary.LittleEndian.PutUint64(head[:], id)
	head[8] = status
	if !c.send(frameAnswer, true, head[:], payload) {
		return errNotReading
	}
	return nil
}

func encodeResult(result []byte, err error) (status byte, payload []byte) {
	if err == nil {
		return statusOK, result
	}
	if e, ok := errors.AsType[*kafka.Error](err); ok && e.Code != 0 {
		text := e.Msg
		if text == "" && err != error(e) { // wrapped: keep what was attempted
			text = err.Error()
		}
		return statusKafka, append(binary.LittleEndian.AppendUint16(nil, uint16(e.Code)), text...)
	}
	return statusError, []byte(err.Error())
}
