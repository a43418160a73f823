package erased

import (
	"encoding/binary"
	"errors"
	"math"

	"chronik/internal/base/kafka"
)

// Packed is a List as it is stored and sent. Each range, in the order of List.All, is a sequence of
// unsigned varints:
//
//	length*2+1 | epoch*2+orEarlier | from    if it is the first of its epoch; epoch is a uint32
//	length*2   | from - the previous end     otherwise
//
// Equal lists have equal bytes.
type Packed []byte

var errMalformed = errors.New("the list of erased offsets is malformed")

// Pack encodes the list. Offsets must not be negative.
func (l List) Pack() (p Packed) {
	var last Range
	for r := range l.All() {
		length := uint64(r.End-r.From) << 1
		if len(p) == 0 || r.group() != last.group() {
			epoch := uint64(uint32(r.Epoch)) << 1
			if r.OrEarlier {
				epoch |= 1
			}
			p = binary.AppendUvarint(p, length|1)
			p = binary.AppendUvarint(p, epoch)
			last.End = 0
		} else {
			p = binary.AppendUvarint(p, length)
		}
		p = binary.AppendUvarint(p, uint64(r.From-last.End))
		last = r
	}
	return p
}

// Unpack is the inverse of Pack.
func (p Packed) Unpack() (List, error) {
	malformed := false
	next := func(limit uint64) uint64 {
		v, n := binary.Uvarint(p)
		if n <= 0 || v > limit {
			malformed = true
			return 0
		}
		p = p[n:]
		return v
	}
	var b builder
	var r Range
	for len(p) > 0 {
		head := next(math.MaxUint64)
		if head&1 != 0 {
			epoch, before := next(math.MaxUint32<<1|1), r.group()
			r = Range{Epoch: kafka.LeaderEpoch(uint32(epoch >> 1)), OrEarlier: epoch&1 != 0}
			malformed = malformed || len(b.open) > 0 && r.group() <= before
		} else if len(b.open) == 0 {
			malformed = true
		}
		r.From = r.End + kafka.Offset(next(uint64(math.MaxInt64-r.End)))
		length := head >> 1
		if malformed || length == 0 || length > uint64(math.MaxInt64-r.From) {
			return List{}, errMalformed
		}
		r.End = r.From + kafka.Offset(length)
		b.add(r)
	}
	return b.list(), nil
}

// List is Unpack for bytes that were checked before.
func (p Packed) List() List {
	l, err := p.Unpack()
	if err != nil {
		panic(err)
	}
	return l
}
