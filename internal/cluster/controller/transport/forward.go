package transport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// Command is a command on its way to the leader.
type Command struct {
	Command      any
	ValidateOnly bool
	// Relay means that the sender knows no leader, so the receiver forwards the command once more.
	Relay bool
	// Timeout is how long the sender waits; 0 for as long as the connection lasts.
	Timeout time.Duration
}

// Answer is the result of a Command.
type Answer struct {
	Value  any
	Err    error           // a *kafka.Error
	Offset metadata.Offset // of the metadata that the answer depends on
}

// DescribeQuorum is the command that the leader answers with a metadata.Quorum.
type DescribeQuorum struct{}

// ErrNotSent means that a forwarded command was not run.
var ErrNotSent = errors.New("the command was not sent")

// Forward runs a command on the node with a Raft ID, or on any reachable member if to is 0.
// [ErrNotSent] means that the command was not run. After any other error its outcome is unknown.
func (t *Transport) Forward(ctx context.Context, to uint64, command Command) (Answer, error) {
	body, err := encodeCommand(command)
	if err != nil {
		return Answer{Err: kafka.ErrInvalidRequest.With("encode the command for the controller: %v", err)}, nil
	}
	if to != 0 {
		id, ok := t.brokerOf(to)
		if !ok {
			return Answer{}, fmt.Errorf("%w: no known broker has Raft ID %x", ErrNotSent, to)
		}
		return t.forward(ctx, id, body)
	}
	return t.forwardAny(ctx, body)
}

// forwardAny tries the members one after the other until one accepts the command. Each call starts
// with another member, because a silent member uses up the timeout.
func (t *Transport) forwardAny(ctx context.Context, body []byte) (Answer, error) {
	members, first := t.members()
	var refused *Answer
	last := fmt.Errorf("%w: no known member", ErrNotSent)
	for i := range members {
		answer, err := t.forward(ctx, members[(first+i)%len(members)], body)
		switch {
		case err == nil && errors.Is(answer.Err, kafka.ErrNotController):
			refused = &answer
		case errors.Is(err, ErrNotSent):
			last = err
		default:
			return answer, err
		}
	}
	if refused != nil {
		return *refused, nil
	}
	return Answer{}, last
}

func (t *Transport) forward(ctx context.Context, id kafka.BrokerID, body []byte) (Answer, error) {
	answer, err := forwardRPC.Call(ctx, t.o.Peers, id, body)
	var refused *kafka.Error
	switch {
	case errors.As(err, &refused):
		return Answer{Err: refused}, nil
	case errors.Is(err, peer.ErrNotSent):
		return Answer{}, fmt.Errorf("%w to broker %d: %w", ErrNotSent, id, err)
	}
	return answer, err
}

func (t *Transport) onForward(ctx context.Context, _ peer.Identity, body []byte) (Answer, error) {
	c := t.attached()
	if c == nil {
		return Answer{}, kafka.ErrNotController.With("this node is starting or closing")
	}
	command, err := decodeCommand(body)
	if err != nil {
		return Answer{}, kafka.ErrInvalidRequest.With("%v", err)
	}
	return c.Execute(ctx, command), nil
}
