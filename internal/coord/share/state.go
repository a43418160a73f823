package share

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// Key names a share partition: one partition as one group reads it.
type Key struct {
	Group     string
	Partition kafka.TopicPartition
}

// Cause is the reason why a group gave up on a record. The numbers are part of the format.
type Cause uint8

// The causes. Released, LockExpired and SessionEnded say how the last allowed delivery ended.
const (
	NoCause      Cause = 0
	Rejected     Cause = 1
	Released     Cause = 2
	LockExpired  Cause = 3
	SessionEnded Cause = 4
	InvalidTime  Cause = 5 // the not-before header has an invalid time
	// Skipped is the cause after [Service.Skip]. It is encoded as Rejected with the time
	// skippedTime, which earlier releases read as a plain rejection.
	Skipped Cause = 6
)

// skippedTime marks the encoding of Skipped. A run with a cause has no delay otherwise.
const skippedTime = 1

// Run is a range of unfinished offsets with the same delivery count, delay, cause and retry.
type Run struct {
	First, End kafka.Offset
	// NotBefore is the time before which none of the records is delivered, in milliseconds since
	// 1970; 0 without a delay.
	NotBefore  int64
	Deliveries int16
	// Cause is set while the records wait for their dead letters (Kafka's state Archiving).
	Cause Cause
	// Retry counts how often the records were taken back from their dead letters; see redeliver.go.
	// Until such a run's first delivery, NotBefore is the time of the retry.
	Retry int32
}

// Len returns the number of offsets.
func (r Run) Len() int64 { return int64(r.End - r.First) }

// State is the durable state of a share partition. An offset below End is finished unless it is in
// a run; no offset from End on is finished. State{End: n} starts at offset n.
type State struct {
	End  kafka.Offset
	Runs []Run // ascending, and below End
	// Dead counts the records that were rejected or skipped, reached the delivery limit or were
	// deleted.
	Dead    int64
	Retries Retries
}

// Start returns the first unfinished offset.
func (s State) Start() kafka.Offset {
	if len(s.Runs) > 0 {
		return s.Runs[0].First
	}
	return s.End
}

// Archiving returns the runs whose dead letters are yet to be written.
func (s State) Archiving() []Run {
	return lists.Filter(s.Runs, func(r Run) bool { return r.Cause != NoCause })
}

// Lag returns the number of unfinished offsets from logStart to logEnd.
func (s State) Lag(logStart, logEnd kafka.Offset) int64 {
	lag := max(0, logEnd-max(s.End, logStart))
	if logStart >= s.End {
		return int64(lag)
	}
	for _, r := range s.Runs {
		lag += max(0, min(r.End, logEnd)-max(r.First, logStart))
	}
	return int64(lag)
}

// Below returns the state truncated at end, for a log that has lost its records from there on. New
// records that get these offsets are then delivered.
func (s State) Below(end kafka.Offset) State {
	below := State{End: min(s.End, end), Dead: s.Dead, Retries: s.Retries.clone()}
	below.Retries.drop(func(r Receipt) bool { return r.Offset >= end })
	for _, r := range s.Runs {
		if r.End = min(r.End, end); r.First < r.End {
			below.Runs = append(below.Runs, r)
		}
	}
	return below
}

// The flags of an encoded run. The other bits are reserved for future fields.
const (
	causeBits = 0x07
	delayBit  = 0x08
	retryBit  = 0x10
	// retriesFlag marks a last, empty run, which State.Retries follows.
	retriesFlag = 0x20
)

// AppendTo appends the state's encoding (internal/coord/sharestore/format-share-state.md).
func (s State) AppendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(s.End))
	b = binary.AppendUvarint(b, uint64(s.Dead))
	runs := len(s.Runs)
	if !s.Retries.empty() {
		runs++
	}
	b = binary.AppendUvarint(b, uint64(runs))
	end, notBefore := kafka.Offset(0), int64(0)
	for _, r := range s.Runs {
		b = binary.AppendUvarint(b, uint64(r.First-end))
		b = binary.AppendUvarint(b, uint64(r.Len()))
		b = binary.AppendUvarint(b, uint64(r.Deliveries))
		if end = r.End; r.Cause == Skipped {
			r.Cause, r.NotBefore = Rejected, skippedTime
		}
		flags := len(b)
		b = append(b, byte(r.Cause))
		if r.NotBefore != 0 {
			b[flags] |= delayBit
			b = binary.AppendVarint(b, r.NotBefore-notBefore)
			notBefore = r.NotBefore
		}
		if r.Retry != 0 {
			b[flags] |= retryBit
			b = binary.AppendUvarint(b, uint64(r.Retry))
		}
	}
	if s.Retries.empty() {
		return b
	}
	return s.Retries.appendTo(append(b, 0, 0, 0, retriesFlag))
}

// DecodeState is the inverse of AppendTo. The result does not refer to b.
func DecodeState(b []byte) (State, error) {
	s, rest, err := ReadState(b)
	if len(rest) > 0 {
		return State{}, fmt.Errorf("state of a share partition: %d bytes after its end", len(rest))
	}
	return s, err
}

// ReadState is like DecodeState for a state that other fields may follow.
func ReadState(b []byte) (_ State, rest []byte, _ error) {
	c := cursor.BigEndian(b)
	s := State{End: kafka.Offset(c.Uvarint()), Dead: int64(c.Uvarint())}
	c.Require(s.End >= 0 && s.Dead >= 0)
	n := c.Count(c.Uvarint(), 4)
	end, notBefore := kafka.Offset(0), int64(0)
	for i := range n {
		r := Run{First: end + kafka.Offset(c.Uvarint())}
		r.End = r.First + kafka.Offset(c.Uvarint())
		deliveries, flags := c.Uvarint(), c.Uint8()
		if flags == retriesFlag && i == n-1 && r.End == end {
			s.Retries = readRetries(&c)
			break
		}
		r.Deliveries, r.Cause = int16(deliveries), Cause(flags&causeBits)
		if flags&delayBit != 0 {
			notBefore += c.Varint()
			r.NotBefore = notBefore
		}
		if flags&retryBit != 0 {
			r.Retry = int32(readUpTo(&c, math.MaxInt32))
		}
		c.Require(end <= r.First && r.First < r.End && r.End <= s.End)
		c.Require(deliveries <= math.MaxInt16 && r.Cause <= InvalidTime && flags&^(causeBits|delayBit|retryBit) == 0)
		if end = r.End; r.Cause == Rejected && r.NotBefore == skippedTime {
			r.Cause, r.NotBefore = Skipped, 0
		}
		s.Runs = append(slices.Grow(s.Runs, n-i), r)
	}
	if err := c.Err(); err != nil {
		return State{}, nil, fmt.Errorf("state of a share partition: %w", err)
	}
	return s, c.Rest(), nil
}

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

// Coordinators extends Store with the other calls between a node and the coordinators.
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
	// with a lower Attempt is refused, because it would invalidate the ID that its retry has
	// received.
	Attempt uint64
	// Initial is the start offset for a partition that has no state yet. If it is NoOffset, no
	// state is created.
	Initial kafka.Offset
}

// Loaded is the result of a Load.
type Loaded struct {
	// ID is new after each load, reset or deletion. It is 0 if there is no state.
	ID    uint64
	State State
	// UnseenEpoch is the first leader epoch whose records the state cannot refer to; see
	// divergence.go. It is 0 if that is unknown, as after a reset or a copy.
	UnseenEpoch kafka.LeaderEpoch
}

// Write replaces a state. It is refused unless ID is the current one. If the state has this
// sequence number or a higher one, the write succeeds without a change.
type Write struct {
	Partition kafka.TopicPartition
	ID        uint64
	Sequence  uint64 // restarts at 1 after each load
	State     State
}

// DeadLetters writes dead letters (KIP-1191).
type DeadLetters interface {
	// Write makes one attempt to write a dead letter for each record of the runs, on the node that
	// leads the partition. It returns the offset below which all dead letters are committed, even
	// if it also returns an error; the caller repeats the call for the rest.
	Write(ctx context.Context, key Key, runs []Run) (kafka.Offset, error)
}
