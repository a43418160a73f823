package log

import (
	"math"

	"chronik/internal/base/record"
)

// An empty batch is a header without records. Compaction, repairs and erasure write them, and
// followers and links copy them. Consumers must not get them (replica.FetchRequest.SkipEmpty), but
// the files do not say where they are, and reading the headers of each slice would defeat sendfile.
//
// However, Read serves only bytes that this process has either appended or verified. Both steps see
// the headers anyway, and widen segment.empties, which so covers each empty batch that a slice can
// have.

// cover widens s so that it includes other. The zero value includes nothing.
func (s *span) cover(other span) {
	switch {
	case other.from == other.to:
	case s.from == s.to:
		*s = other
	default:
		*s = span{min(s.from, other.from), max(s.to, other.to)}
	}
}

// findEmpty notes the empty batches that begin in b, the bytes at position at. next is the position
// of the first batch that it has not seen yet; it returns the new value. The bytes are not verified
// yet, so the caller must not rely on the result if they do not match their checksum.
func (v *verification) findEmpty(b []byte, at, next int64) int64 {
	for next < at+int64(len(b)) {
		var size int
		var empty bool
		if head := record.Batch(b[next-at:]); len(head) >= record.HeaderSize {
			size, empty = head.Size(), head.Count() == 0
		} else {
			size, empty = v.headerAt(next)
		}
		if size < record.HeaderSize { // the next batch cannot be found, so it may be anywhere
			v.empties.cover(span{next, math.MaxInt64})
			return math.MaxInt64
		}
		if empty {
			v.empties.cover(span{next, next + int64(size)})
		}
		next += int64(size)
	}
	return next
}

// headerAt reads a header that continues in the next chunk. size is 0 if it cannot be read.
func (v *verification) headerAt(position int64) (size int, empty bool) {
	back := scanBuffers.Get().(*[]byte)
	defer scanBuffers.Put(back)
	head := record.Batch((*back)[:record.HeaderSize])
	if readFull(v.file, v.s.data.path, head, position) != nil {
		return 0, false
	}
	return head.Size(), head.Count() == 0
}
