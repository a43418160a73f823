package share

import (
	"encoding/binary"
	"fmt"
	"math"

	"chronik/internal/base/compat"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
)

// Level is the lowest cluster level with share groups.
const Level compat.Level = 11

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
	InvalidTime  Cause = 5 // in the not-before header
)

// Run is a range of unfinished offsets with the same history.
type Run struct {
	First, End kafka.Offset
	// NotBefore is the time before which none of the records is delivered, in milliseconds since
	// 1970; 0 without a delay.
	NotBefore  int64
	Deliveries int16
	// Cause is set while the records wait for their dead letters (Kafka's state Archiving).
	Cause Cause
}

// Len returns the number of offsets.
func (r Run) Len() int64 { return int64(r.End - r.First) }

// State is the durable state of a share partition. An offset below End is finished unless it is in
// a run; no offset from End on is finished. State{End: n} starts at offset n.
type State struct {
	End  kafka.Offset
	Runs []Run // ascending, and below End
	// Dead counts the records that were rejected, reached the delivery limit or were deleted.
	Dead int64
}

// Start returns the first unfinished offset.
func (s State) Start() kafka.Offset {
	if len(s.Runs) > 0 {
		return s.Runs[0].First
	}
	return s.End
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
	below := State{End: min(s.End, end), Dead: s.Dead}
	for _, r := range s.Runs {
		if r.End = min(r.End, end); r.First < r.End {
			below.Runs = append(below.Runs, r)
		}
	}
	return below
}

// A run's flags. The other bits are for further fields.
const (
	causeBits = 0x07
	delayBit  = 0x08
)

// AppendTo appends the state's encoding (docs/internals/format/share-state.md).
func (s State) AppendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(s.End))
	b = binary.AppendUvarint(b, uint64(s.Dead))
	b = binary.AppendUvarint(b, uint64(len(s.Runs)))
	end, notBefore := kafka.Offset(0), int64(0)
	for _, r := range s.Runs {
		b = binary.AppendUvarint(b, uint64(r.First-end))
		b = binary.AppendUvarint(b, uint64(r.Len()))
		b = binary.AppendUvarint(b, uint64(r.Deliveries))
		end = r.End
		if r.NotBefore == 0 {
			b = append(b, byte(r.Cause))
			continue
		}
		b = binary.AppendVarint(append(b, byte(r.Cause)|delayBit), r.NotBefore-notBefore)
		notBefore = r.NotBefore
	}
	return b
}

// DecodeState is the inverse of AppendTo. The result does not refer to b.
func DecodeState(b []byte) (State, error) {
	c := cursor.BigEndian(b)
	s := State{End: kafka.Offset(c.Uvarint()), Dead: int64(c.Uvarint())}
	c.Require(s.End >= 0 && s.Dead >= 0)
	if n := c.Count(c.Uvarint(), 4); n > 0 {
		s.Runs = make([]Run, n)
	}
	end, notBefore := kafka.Offset(0), int64(0)
	for i := range s.Runs {
		r := &s.Runs[i]
		r.First = end + kafka.Offset(c.Uvarint())
		r.End = r.First + kafka.Offset(c.Uvarint())
		deliveries, flags := c.Uvarint(), c.Uint8()
		r.Deliveries, r.Cause = int16(deliveries), Cause(flags&causeBits)
		if flags&delayBit != 0 {
			notBefore += c.Varint()
			r.NotBefore = notBefore
		}
		c.Require(end <= r.First && r.First < r.End && r.End <= s.End)
		c.Require(deliveries <= math.MaxInt16 && r.Cause <= InvalidTime && flags&^(causeBits|delayBit) == 0)
		end = r.End
	}
	if err := c.Done(); err != nil {
		return State{}, fmt.Errorf("state of a share partition: %w", err)
	}
	return s, nil
}
