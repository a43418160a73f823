package controller

import (
	"context"
	"errors"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// commandTimeout limits commands whose context has no deadline.
const commandTimeout = 30 * time.Second

// retryPause is the time between two attempts to run a command.
const retryPause = 20 * time.Millisecond

// run runs a command on the controller and waits until this node has applied the result.
// validateOnly decides without writing. If an attempt had no effect, run retries, possibly with the
// next controller. If the effect is unknown, run retries only repeatable commands.
func (c *Controller) run(ctx context.Context, command any, validateOnly bool) (any, error) {
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, commandTimeout)
		defer cancel()
	}
	var doubt error // the error of the last attempt whose outcome is unknown
	for again := false; ; again = true {
		answer, outcome := c.try(ctx, transport.Command{Command: command, ValidateOnly: validateOnly})
		if outcome == done {
			if doubt != nil && errors.Is(answer.Err, kafka.ErrKafkaStorageError) {
				return nil, doubt // this node's disk failed; an earlier attempt may have succeeded
			}
			if _, tier := command.(metadata.ChangeTier); tier && doubt != nil && answer.Err != nil {
				return nil, doubt // the first attempt may have succeeded, and later changes may build on it
			}
			return answer.Value, answer.Err
		}
		if outcome == unknown {
			doubt = answer.Err
		}
		if outcome == unknown && !validateOnly && !decide.Repeatable(command) {
			return nil, answer.Err
		}
		// After a loss of leadership retry at once: the loop keeps the command until there is
		// another leader.
		if hasten := outcome == unknown && !again; !hasten && !clock.Sleep(ctx, c.o.Clock, retryPause) {
			if doubt != nil {
				return nil, doubt // an earlier attempt may have succeeded
			}
			return nil, kafka.ErrRequestTimedOut.With("no controller ran the command in time; last error: %v", answer.Err)
		}
	}
}

// do is like run, for a command that has no answer.
func (c *Controller) do(ctx context.Context, command any, validateOnly bool) error {
	_, err := c.run(ctx, command, validateOnly)
	return err
}

// ask is like run, but also returns the command's answer, which has the type T.
func ask[T any](ctx context.Context, c *Controller, command any, validateOnly bool) (answer T, err error) {
	value, err := c.run(ctx, command, validateOnly)
	if err != nil {
		return answer, err
	}
	return value.(T), nil
}

// outcome says whether an attempt to run a command has taken effect.
type outcome int

const (
	done    outcome = iota // the answer is final
	nothing                // the command was not run and will not be
	unknown                // the command may have been run, or may still be
)

// try runs the command once. Unless the outcome is done, the answer has an error that says what
// happened.
func (c *Controller) try(ctx context.Context, command transport.Command) (transport.Answer, outcome) {
	r, err := c.enqueue(&call{ctx: ctx, command: command.Command, validateOnly: command.ValidateOnly, done: make(chan result, 1)})
	switch {
	case err != nil:
		return transport.Answer{Err: err}, done // timed out, or this node is closing
	case r.forward != 0 || r.relay:
		return c.forward(ctx, r, command)
	case errors.Is(r.err, errLost):
		return transport.Answer{Err: r.err}, unknown
	}
	return transport.Answer{Value: r.value, Err: r.err, Offset: r.offset}, done
}

func (c *Controller) forward(ctx context.Context, r result, command transport.Command) (transport.Answer, outcome) {
	command.Timeout, command.Relay = 0, r.relay
	if _, heartbeat := command.Command.(metadata.Heartbeat); heartbeat && r.relay { // a relayed heartbeat must grant no lease; see heartbeatResult
		command.ValidateOnly = true
	}
	if deadline, bounded := ctx.Deadline(); bounded {
		command.Timeout = max(time.Millisecond, time.Until(deadline))
	}
	answer, err := c.o.Transport.Forward(ctx, r.forward, command)
	switch {
	case errors.Is(err, transport.ErrNotSent):
		return transport.Answer{Err: kafka.ErrNotController.With("cannot reach the controller: %v", err)}, nothing
	case err == nil && (errors.Is(answer.Err, kafka.ErrNotController) || errors.Is(answer.Err, kafka.ErrKafkaStorageError)):
		return answer, nothing // a node whose disk has failed proposes nothing
	case err == nil && errors.Is(answer.Err, kafka.ErrRequestTimedOut):
		return answer, unknown
	case err == nil:
		err = c.WaitApplied(ctx, answer.Offset) // so that the caller reads its own writes
	}
	if err != nil {
		return transport.Answer{Err: kafka.ErrRequestTimedOut.With("the command was forwarded to the controller, but no answer arrived (%v); "+
			"the outcome is unknown", err)}, unknown
	}
	return answer, done
}

// Execute runs a command that another node forwarded. NOT_CONTROLLER means that this node does not
// lead and the command was not run.
func (c *Controller) Execute(ctx context.Context, f transport.Command) transport.Answer {
	if f.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, f.Timeout)
		defer cancel()
	}
	r, err := c.enqueue(&call{
		ctx: ctx, command: f.Command, validateOnly: f.ValidateOnly, local: !f.Relay, done: make(chan result, 1),
		remote: true, vacant: f.Vacant,
	})
	switch {
	case err != nil:
		return transport.Answer{Err: err}
	case r.relay: // this node does not know a leader either
		return transport.Answer{Err: kafka.ErrNotController.With("node %d knows no controller", c.o.NodeID)}
	case r.forward != 0:
		answer, _ := c.forward(ctx, r, f)
		return answer
	}
	return transport.Answer{Value: r.value, Err: r.err, Offset: r.offset}
}

func (c *Controller) enqueue(call *call) (result, error) {
	timedOut := func() error {
		return kafka.ErrRequestTimedOut.With("the metadata change was not confirmed in time (%v); the outcome is unknown", call.ctx.Err())
	}
	// Heartbeats are exempt from callsMax, because each broker has only a few under way.
	box := c.loop.urgent
	if _, heartbeat := call.command.(metadata.Heartbeat); !heartbeat {
		box = c.inbox
		if c.room.Acquire(call.ctx) != nil {
			return result{}, timedOut()
		}
		defer c.room.Release()
	}
	if !box.Post(func() { c.loop.receive(call) }) {
		return result{}, errClosing
	}
	select {
	case r := <-call.done:
		return r, nil
	case <-call.ctx.Done():
		return result{}, timedOut()
	}
}
