package share

import (
	"context"

	"chronik/internal/base/kafka"
)

// Store keeps the states at the coordinators of their groups, on any node. Its methods make one
// attempt, and return once the result is committed.
//
// FENCED_STATE_EPOCH, FENCED_LEADER_EPOCH, GROUP_ID_NOT_FOUND and UNKNOWN_TOPIC_ID are refusals.
// After any other error the outcome is unknown, and the caller repeats the call.
type Store interface {
	// Load returns a state, and makes the caller its only writer.
	Load(ctx context.Context, l Load) (Loaded, error)
	// Write replaces states of one group, and returns an error or nil for each.
	Write(ctx context.Context, group string, writes []Write) []error
}

// Coordinators are a Store with the other calls between a node and the coordinators.
type Coordinators interface {
	Store
	// Starts returns the committed progress of the groups in a partition of __consumer_offsets.
	Starts(ctx context.Context, shard int32, id kafka.TopicPartition) ([]Progress, error)
	// OnReminder sets the function to call for a partition with pending dead letters. It must not
	// block.
	OnReminder(func(Key))
}

// Load is a leader's request for a state.
type Load struct {
	Key
	// LeaderEpoch is stored with the state. A lower one is refused from then on.
	LeaderEpoch kafka.LeaderEpoch
	// Attempt increases with each load in a process, and so within a leader epoch. A delayed load
	// with a lower Attempt is refused, because it would fence the retry that replaced it.
	Attempt uint64
	// Initial is the start of a partition that has no state yet. With NoOffset, none is created.
	Initial kafka.Offset
}

// Loaded is the result of a Load.
type Loaded struct {
	// ID is new after each load, reset or deletion. It is 0 if there is no state.
	ID    uint64
	State State
}

// Write replaces a state. It is refused unless ID is the current one. If the state has this
// sequence number or a higher one, the write succeeds without a change.
type Write struct {
	Partition kafka.TopicPartition
	ID        uint64
	Sequence  uint64 // from 1 after each load
	State     State
}

// DeadLetters writes dead letters (KIP-1191).
type DeadLetters interface {
	// Write makes one attempt to write a dead letter for each record of the runs, on the node that
	// leads the partition. It returns the offset below which all are committed, also with an
	// error; the caller repeats the call for the rest.
	Write(ctx context.Context, key Key, runs []Run) (kafka.Offset, error)
}
