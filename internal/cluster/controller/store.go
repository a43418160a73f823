package controller

import (
	"cmp"
	"context"
	"errors"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// Barrier returns once this node has applied everything that was committed at the time of the call.
// Errors are retriable.
func (c *Controller) Barrier(ctx context.Context) error {
	done := make(chan error, 1)
	if !c.inbox.Post(func() { c.loop.barrier.waiting = append(c.loop.barrier.waiting, waiter{ctx, done}) }) {
		return errClosing
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return kafka.ErrRequestTimedOut.With("no controller confirmed in time that this node's metadata are current: %v", ctx.Err())
	}
}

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
	var doubt error // of the last attempt whose outcome is unknown
	for again := false; ; again = true {
		answer, outcome := c.try(ctx, transport.Command{Command: command, ValidateOnly: validateOnly})
		if outcome == done {
			if doubt != nil && errors.Is(answer.Err, kafka.ErrKafkaStorageError) {
				return nil, doubt // this node's disk failed, maybe before the attempt
			}
			if _, tier := command.(metadata.ChangeTier); tier && doubt != nil && answer.Err != nil {
				return nil, doubt // the first attempt may have succeeded, and later changes may build on it
			}
			return answer.Value, answer.Err
		}
		if outcome == unknown {
			doubt = answer.Err
		}
		if outcome == unknown && !validateOnly && !repeatable(command) {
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

// ask is like run, for a command whose answer is a T.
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
	if _, heartbeat := command.Command.(metadata.Heartbeat); heartbeat && r.relay { // see heartbeatResult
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
		err = c.WaitApplied(ctx, answer.Offset) // the caller reads its own writes
	}
	if err != nil {
		return transport.Answer{Err: kafka.ErrRequestTimedOut.With("the command was forwarded to the controller, but no answer arrived (%v); "+
			"the outcome is unknown", err)}, unknown
	}
	return answer, done
}

// repeatable reports whether a command is safe to run again when the outcome of the first attempt
// is unknown. Such a command is idempotent, carries a random ID by which the first attempt is
// recognized, or does no harm if it runs twice.
func repeatable(command any) bool {
	switch c := command.(type) {
	// With a base offset, a second attempt fails if the first has changed the resource. The caller
	// then computes its change again.
	case metadata.SetConfig:
		return c.Base > 0
	case metadata.ChangeLink:
		return c.Repeatable()
	case decide.CreateTopics, metadata.RegisterBroker, decide.AllocateProducerIDs,
		decide.SkipProducerIDs, decide.RaiseLevel, metadata.ChangeTier, decide.ForgetTier,
		metadata.ClaimBucket, metadata.ChangeTokens, metadata.KeepTopic,
		metadata.MirrorPartitions, decide.Promote:
		return true
	}
	return false
}

// Execute runs a command that another node forwarded. NOT_CONTROLLER means that this node does not
// lead and the command was not run.
func (c *Controller) Execute(ctx context.Context, f transport.Command) transport.Answer {
	if f.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, f.Timeout)
		defer cancel()
	}
	r, err := c.enqueue(&call{ctx: ctx, command: f.Command, validateOnly: f.ValidateOnly, local: !f.Relay, done: make(chan result, 1)})
	switch {
	case err != nil:
		return transport.Answer{Err: err}
	case r.relay: // this node knows no leader, either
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
	if _, heartbeat := call.command.(metadata.Heartbeat); !heartbeat {
		select {
		case c.room <- struct{}{}:
		case <-call.ctx.Done():
			return result{}, timedOut()
		}
		defer func() { <-c.room }()
	}
	if !c.inbox.Post(func() { c.loop.receive(call) }) {
		return result{}, errClosing
	}
	select {
	case r := <-call.done:
		return r, nil
	case <-call.ctx.Done():
		return result{}, timedOut()
	}
}

// CreateTopics creates topics in one batch of records. A topic without an ID gets a random one.
func (c *Controller) CreateTopics(ctx context.Context, topics []metadata.CreateTopic, validateOnly bool) []metadata.CreateTopicResult {
	results := make([]metadata.CreateTopicResult, len(topics))
	var requested []metadata.CreateTopic
	var at []int // the indexes in results of the requested topics
	for i, t := range topics {
		if t.ID.IsZero() {
			t.ID = kafka.NewTopicID()
		}
		if results[i].Err = c.checkLevel(ctx, t.Config); results[i].Err == nil && len(t.Tiers) > 0 {
			results[i].Err = c.checkTierLevel(ctx)
		}
		if results[i].Err == nil {
			requested, at = append(requested, t), append(at, i)
		}
	}
	if len(requested) == 0 {
		return results
	}
	value, err := c.run(ctx, decide.CreateTopics{Topics: requested}, validateOnly)
	answers, _ := value.([]metadata.CreateTopicResult)
	if err == nil && len(answers) != len(requested) {
		err = kafka.ErrUnknownServerError.With("the controller answered for %d of %d topics", len(answers), len(requested))
	}
	for n, i := range at {
		if err == nil {
			results[i] = answers[n]
		} else {
			results[i].Err = err
		}
	}
	return results
}

// DeleteTopic deletes a topic.
func (c *Controller) DeleteTopic(ctx context.Context, id kafka.TopicID) error {
	return c.do(ctx, decide.DeleteTopic{ID: id}, false)
}

// CreatePartitions raises a topic's number of partitions.
func (c *Controller) CreatePartitions(ctx context.Context, cmd metadata.CreatePartitions, validateOnly bool) error {
	return c.do(ctx, cmd, validateOnly)
}

// SetConfig changes the configuration of one resource.
func (c *Controller) SetConfig(ctx context.Context, cmd metadata.SetConfig, validateOnly bool) error {
	if cmd.Resource.Type == metadata.TopicResource {
		set := map[string]string{}
		for name, value := range cmd.Values {
			if value != nil {
				set[name] = *value
			}
		}
		if err := c.checkLevel(ctx, set); err != nil {
			return err
		}
	}
	return c.do(ctx, cmd, validateOnly)
}

// AllocateProducerIDs reserves a block of producer IDs and returns the first ID and the size of the
// block.
func (c *Controller) AllocateProducerIDs(ctx context.Context) (kafka.ProducerID, int64, error) {
	value, err := c.run(ctx, decide.AllocateProducerIDs{}, false)
	if err != nil {
		return kafka.NoProducerID, 0, err
	}
	return value.(kafka.ProducerID), decide.ProducerIDBlock, nil
}

// RegisterBroker registers a process of a broker and returns the broker's epoch.
func (c *Controller) RegisterBroker(ctx context.Context, cmd metadata.RegisterBroker) (kafka.BrokerEpoch, error) {
	cmd.Release = c.o.Release
	if cmd.ID == c.o.NodeID {
		c.process.Store(&cmd.Incarnation)
	}
	value, err := c.run(ctx, cmd, false)
	if err != nil {
		return -1, err
	}
	return value.(kafka.BrokerEpoch), nil
}

// UnregisterBroker removes a broker from the cluster.
func (c *Controller) UnregisterBroker(ctx context.Context, id kafka.BrokerID) error {
	return c.do(ctx, decide.UnregisterBroker{ID: id}, false)
}

// ReassignPartitions moves replicas to other brokers. errs has one entry per partition, nil if the
// move was accepted. A non-nil err means that no move was accepted.
func (c *Controller) ReassignPartitions(ctx context.Context, cmd metadata.ReassignPartitions) (errs []error, err error) {
	return ask[[]error](ctx, c, cmd, false)
}

// SetPartitionLeader elects a leader.
func (c *Controller) SetPartitionLeader(ctx context.Context, cmd metadata.SetPartitionLeader) error {
	return c.do(ctx, cmd, false)
}

// UpdateISR changes a partition's in-sync set on behalf of its leader, and returns the new
// partition epoch.
func (c *Controller) UpdateISR(ctx context.Context, cmd metadata.UpdateISR) (kafka.PartitionEpoch, error) {
	return ask[kafka.PartitionEpoch](ctx, c, cmd, false)
}

// ChangeLink changes a link, its topics or their partitions.
func (c *Controller) ChangeLink(ctx context.Context, cmd metadata.ChangeLink, validateOnly bool) error {
	// An older release has no such command. This node may not have applied a new level yet.
	if c.Image().Level() < metadata.LinkLevel {
		if err := cmp.Or(c.Barrier(ctx), c.Image().CheckLinkLevel()); err != nil {
			return err
		}
	}
	return c.do(ctx, cmd, validateOnly)
}
