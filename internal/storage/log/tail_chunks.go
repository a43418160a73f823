package log

import (
	"fmt"
	"slices"

	"chronik/internal/base/chunk"
)

// tail is the end of a segment in memory: the bytes from start to end. Those below written are
// also in the file, and are kept for readers. All three are equal if there are no chunks.
//
// A byte has the same place in its chunk as in the file, modulo chunk.Size. So whole blocks of the
// file are aligned in memory, wherever the tail has begun. Bytes are only added after end, never
// changed, and can therefore be lent while appends go on.
type tail struct {
	pool                 *tailPool
	chunks               []*chunk.Chunk
	start, written, end  int64
	directFrom, directTo int64 // the last direct write
}

func (t *tail) unwritten() int64 { return t.end - t.written }

// index returns the place in t.chunks of the chunk for a position.
func (t *tail) index(position int64) int { return int(position/chunk.Size - t.start/chunk.Size) }

// add copies b to the tail, unless that exceeds a limit. at is the segment's end.
func (t *tail) add(b []byte, at int64, limits tailLimits) bool {
	had, most := len(t.chunks), limits.more
	if had == 0 {
		t.start, t.written, t.end = at, at, at
	} else if at != t.end {
		panic(fmt.Sprintf("log: append at %d to a tail that ends at %d", at, t.end))
	}
	if t.unwritten() == 0 {
		most = limits.first
	}
	end := at + int64(len(b))
	if end-t.written > limits.unwritten {
		return false
	}
	for len(t.chunks) <= t.index(end-1) {
		c := t.pool.chunks.Get(most)
		if c == nil {
			t.release(had, len(t.chunks))
			return false
		}
		t.chunks = append(t.chunks, c)
	}
	for t.end < end {
		t.end += int64(copy(t.chunks[t.index(t.end)].Bytes[t.end%chunk.Size:], b[t.end-at:]))
	}
	return true
}

func (t *tail) release(from, to int) {
	for _, c := range t.chunks[from:to] {
		c.Release()
	}
	t.chunks = slices.Delete(t.chunks, from, to)
}

// lend adds a range within the tail to a loan.
func (t *tail) lend(loan *chunk.Loan, from, to int64) {
	for from < to {
		within := from % chunk.Size
		n := min(to-from, chunk.Size-within)
		loan.Add(t.chunks[t.index(from)], int(within), int(within+n))
		from += n
	}
}

// before returns how many bytes of a range are before the tail.
func (t *tail) before(offset, length int64) int64 {
	if len(t.chunks) == 0 {
		return length
	}
	return min(max(t.start-offset, 0), length)
}

// wrote records that the file has the bytes below a position.
func (t *tail) wrote(to int64) {
	t.pool.kept.Add(to - t.written)
	t.written = to
}

// drop frees the chunks that have only written bytes below a position.
func (t *tail) drop(below int64) {
	below = min(below, t.written)
	n := len(t.chunks)
	if below < t.end {
		below = max(below/chunk.Size*chunk.Size, t.start)
		n = t.index(below)
	}
	t.release(0, n)
	t.pool.kept.Add(t.start - below)
	t.start = below
}

// discard frees all chunks.
func (t *tail) discard() {
	t.end = t.written
	t.drop(t.end)
	t.chunks, t.directTo = nil, 0
}
