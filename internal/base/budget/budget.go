package budget

import (
	"math"
	"sync/atomic"

	"chronik/internal/base/memory"
)

// assumedMemory is what budgets are sized for on a node without a memory limit.
const assumedMemory memory.Limit = 16 << 30

// Share returns the node's memory limit divided by divisor, in bytes. Unlike a buffer, a budget
// keeps growing above memory.Plenty, so that more memory is always a remedy.
func Share(limit memory.Limit, divisor int64) int64 {
	if limit <= 0 {
		limit = assumedMemory
	}
	return int64(max(limit, memory.Least)) / divisor
}

// Kind describes a kind of state.
type Kind struct {
	Name   string // the label in metrics, such as "transactional_ids"
	Noun   string // the plural for messages, such as "transactional IDs"
	Remedy string // what to change in an application that creates too many, as an imperative
}

// Budget is a node's memory for one kind of state, in estimated bytes of heap. It is safe for
// concurrent use. A nil Budget has no limit and counts nothing.
type Budget struct {
	kind     Kind
	limit    int64
	items    atomic.Int64
	used     atomic.Int64
	refused  atomic.Int64
	evicted  atomic.Int64
	creators tally
	log      atomic.Pointer[refusalLog] // nil until LogRefusals
}

// New returns an empty budget.
func New(kind Kind, limitBytes int64) *Budget {
	return &Budget{kind: kind, limit: limitBytes}
}

// Add records that state was added, or removed if the numbers are negative. It ignores the limit.
func (b *Budget) Add(items, bytes int64) {
	if b != nil {
		b.items.Add(items)
		b.used.Add(bytes)
	}
}

// Used returns the bytes in use.
func (b *Budget) Used() int64 {
	if b == nil {
		return 0
	}
	return b.used.Load()
}

// Items returns the number of items.
func (b *Budget) Items() int64 {
	if b == nil {
		return 0
	}
	return b.items.Load()
}

// Average returns the bytes in use for each item.
func (b *Budget) Average() int64 { return b.Used() / max(b.Items(), 1) }

// Limit returns the limit in bytes.
func (b *Budget) Limit() int64 {
	if b == nil {
		return math.MaxInt64
	}
	return b.limit
}

// Percent returns a percentage of the limit, in bytes. b must not be nil.
func (b *Budget) Percent(percent int64) int64 { return b.limit / 100 * percent }

// IsFull reports whether the use has reached a percentage of the limit: forCreators if the client's
// application is among Status.Creators, otherwise forAll. One careless application then does not
// lock out the others.
func (b *Budget) IsFull(client Client, forCreators, forAll int64) bool {
	if b == nil || b.Used() < b.Percent(forCreators) {
		return false
	}
	return b.Used() >= b.Percent(forAll) || b.HasCreated(client, percentLeast)
}

// HasCreated reports whether the client's application stands out in the recent growth, and has
// asked for at least a percentage of the limit. b must not be nil.
func (b *Budget) HasCreated(client Client, percent int64) bool {
	return b.creators.isLarge(client, b.Percent(percent))
}

// Admit notes that a client wants to create state, and returns an error if it does not fit. The
// caller gives the error a Kafka code. Nothing is reserved, so concurrent requests may exceed the
// limit by their own size.
func (b *Budget) Admit(client Client, bytes int64) error {
	b.Note(client, bytes)
	if b.Used()+bytes <= b.Limit() {
		return nil
	}
	return b.Refuse(client)
}

// Note attributes new state to a client. It does not change the bytes in use.
func (b *Budget) Note(client Client, bytes int64) {
	if b != nil && bytes > 0 {
		b.creators.add(client, bytes, b.limit)
	}
}

// Evicted counts items that were dropped before their expiry to make room.
func (b *Budget) Evicted(items int64) {
	if b != nil {
		b.evicted.Add(items)
	}
}

// Status is a budget's state at one moment.
type Status struct {
	Kind
	Items      int64
	UsedBytes  int64
	LimitBytes int64
	Refused    int64     // since the node started
	Evicted    int64     // since the node started
	Creators   []Creator // the applications behind the recent growth, largest first
}

// Usage returns the bytes in use as a fraction of the limit.
func (s Status) Usage() float64 { return float64(s.UsedBytes) / float64(s.LimitBytes) }

// NearLimit reports whether operators should be warned. The alert has the same threshold.
func (s Status) NearLimit() bool { return s.Usage() >= 0.75 }

// Status returns the current state.
func (b *Budget) Status() Status {
	if b == nil {
		return Status{LimitBytes: b.Limit()}
	}
	return Status{
		Kind: b.kind, Items: b.items.Load(), UsedBytes: b.Used(), LimitBytes: b.limit,
		Refused: b.refused.Load(), Evicted: b.evicted.Load(), Creators: b.creators.largest(b.Percent(percentLeast)),
	}
}
