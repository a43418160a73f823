package dedup

import (
	"math"
	"math/bits"
	"sync/atomic"

	"chronik/internal/base/config"
)

// Budget is the memory for all windows of a node. It is safe for concurrent use.
type Budget struct {
	Limit int64 // in bytes
	used  atomic.Int64
}

// Used returns the bytes that windows hold.
func (b *Budget) Used() int64 { return b.used.Load() }

// take reserves the memory for n more IDs, if the limit allows it.
func (b *Budget) take(n int) bool {
	if b.used.Add(int64(n)*config.DedupIDBytes) <= b.Limit {
		return true
	}
	b.give(n)
	return false
}

func (b *Budget) give(n int) { b.used.Add(-int64(n) * config.DedupIDBytes) }

// entry is an ID in a ring. With its place in ring.heads, it takes config.DedupIDBytes.
type entry struct {
	id     id
	offset uint32 // the low bits of the record's offset
	older  uint32 // the number of the previous entry in the same chain
}

// ring is a queue of IDs in the order of their offsets, with a hash index.
//
// Entries have rising numbers, and those with the same head form a chain from the newest to the
// oldest, as in an LZ77 compressor. A chain ends at the first number that has left the queue, so
// removing the oldest entry costs nothing.
type ring struct {
	entries []entry // entry number n is at n % len
	heads   []uint32
	first   uint32 // the number of the oldest entry
	count   uint32
}

// firstNumber leaves room for entries that are added at the old end. No entry has the number 0.
const firstNumber = 1 << 30

func (r *ring) has(n uint32) bool { return n-r.first < r.count }

func (r *ring) at(n uint32) *entry { return &r.entries[n%uint32(len(r.entries))] }

func (r *ring) head(x id) *uint32 {
	i, _ := bits.Mul64(x[0], uint64(len(r.heads)))
	return &r.heads[i]
}

func (r *ring) full() bool { return int(r.count) == len(r.entries) }

// find returns the newest entry with an ID, or nil.
func (r *ring) find(x id) *entry {
	if r.count == 0 {
		return nil
	}
	for n := *r.head(x); r.has(n); {
		e := r.at(n)
		if e.id == x {
			return e
		}
		n = e.older
	}
	return nil
}

// push adds the newest entry. The ring must not be full.
func (r *ring) push(x id, offset uint32) {
	if r.first+r.count == math.MaxUint32 {
		r.resize(len(r.entries))
	}
	n, head := r.first+r.count, r.head(x)
	*r.at(n) = entry{x, offset, *head}
	*head = n
	r.count++
}

// pushOldest adds an entry before all others. The ring must not be full, and must never have lost
// an entry, whose number would come back to life in its chain.
func (r *ring) pushOldest(x id, offset uint32) {
	link := r.head(x)
	for r.has(*link) {
		link = &r.at(*link).older
	}
	r.first--
	r.count++
	*r.at(r.first) = entry{x, offset, 0}
	*link = r.first
}

func (r *ring) dropOldest() {
	r.first++
	r.count--
}

// resize moves the entries to new memory, and numbers them again. Cleared entries stay behind.
func (r *ring) resize(capacity int) {
	old := *r
	*r = ring{entries: make([]entry, capacity), heads: make([]uint32, capacity), first: firstNumber}
	for i := range old.count {
		if e := old.at(old.first + i); e.id != (id{}) {
			r.push(e.id, e.offset)
		}
	}
}
