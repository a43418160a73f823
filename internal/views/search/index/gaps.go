package index

import (
	"math"
	"math/bits"

	"chronik/internal/views/search/text"
)

// Gaps are an approximate encoding of a set of numbers, in about one byte per number.
//
// Minimum and maximum alone exclude few blocks: if amounts are random, each block spans nearly the
// whole range, and amount:500..501 would read them all. So a byte stores the distance to the next
// number, rounded to 5 bits. A range that falls between two numbers then excludes the block. The
// rounding covers about 2% of the values between the members, whatever their distribution is. The
// first byte is the unit of the distances, as a power of two.

// jump is an escape byte, followed by a new unit (1 byte) and a number (8 bytes). It is used where
// the numbers become much sparser or denser.
const jump = 0xff

const (
	near    = 64 // the unit of the distances is chosen anew after this many numbers
	unitMax = 57 // the largest unit, at which the distance between any two numbers fits
)

// distances has the smallest distance that a byte stands for, and how many distances it covers, in
// units.
var distances = func() (table [jump]struct{ from, count uint64 }) {
	for c := range uint64(jump) {
		table[c].from, table[c].count = c, 1
		if c >= 32 {
			table[c].from, table[c].count = (32+c&31)<<(c>>5-1), 1<<(c>>5-1)
		}
	}
	return table
}()

// distanceByte returns the byte that stands for a distance; jump if there is none.
func distanceByte(distance uint64) byte {
	if distance < 32 {
		return byte(distance)
	}
	e := bits.Len64(distance) - 5
	return byte(min(jump, uint64(e)<<5|distance>>(e-1)&31))
}

// covered returns the numbers for which a byte stands, with an exclusive end. next is the end of
// the previous range.
func covered(next text.Number, c, unit byte) (first, end text.Number) {
	d := &distances[c]
	first = next + text.Number(d.from<<unit)
	if end = first + text.Number(d.count<<unit); end < first {
		end = math.MaxUint64
	}
	return first, end
}

// appendGaps appends the encoding of numbers that are sorted and distinct.
func appendGaps(dst []byte, sorted []text.Number) []byte {
	start := len(dst)
	for coarser := 0; ; coarser++ {
		hidden := 4 << (2 * coarser) // a byte covers at most this many numbers of the set
		unit, next := unitOf(sorted, coarser), sorted[0]+1
		dst = append(dst[:start], unit)
		check := near
		for i, n := range sorted {
			if n < next {
				continue
			}
			c := distanceByte(uint64(n-next) >> unit)
			if i >= check {
				check = i + near
				if u := unitOf(sorted[i:], coarser); u+1 < unit || u > unit+2 {
					c = jump
				}
			}
			if c != jump {
				if _, end := covered(next, c, unit); i+hidden >= len(sorted) || sorted[i+hidden] >= end {
					dst = append(dst, c)
					next = end
					continue
				}
			}
			unit, next = unitOf(sorted[i:], coarser), n+1
			dst = le.AppendUint64(append(dst, jump, unit), uint64(n))
		}
		if len(dst)-start <= len(sorted)+len(sorted)/8+16 {
			return dst
		}
	}
}

// unitOf chooses the unit from the first numbers, so that their median distance keeps 5 bits.
func unitOf(sorted []text.Number, coarser int) byte {
	var lengths [65]int
	sorted = sorted[:min(len(sorted), near)]
	for i, n := range sorted[1:] {
		lengths[bits.Len64(uint64(n-sorted[i]))]++
	}
	length := 0
	for seen := lengths[0]; seen < len(sorted)/2; seen += lengths[length] {
		length++
	}
	return byte(min(unitMax, max(0, length-6)+2*coarser))
}

// covers iterates over the ranges of numbers that gaps cover, each from first up to, but not
// including, end. The first range contains only the smallest number.
type covers struct {
	rest       []byte
	unit       byte
	first, end text.Number
}

func coversOf(gaps []byte, smallest text.Number) covers {
	return covers{rest: gaps[1:], unit: gaps[0], first: smallest, end: smallest + 1}
}

// next returns false if there are no more ranges.
func (c *covers) next() bool {
	if len(c.rest) == 0 {
		return false
	}
	if b := c.rest[0]; b != jump {
		c.first, c.end = covered(c.end, b, c.unit)
		c.rest = c.rest[1:]
		return true
	}
	c.unit, c.first = c.rest[1], text.Number(le.Uint64(c.rest[2:]))
	c.end, c.rest = c.first+1, c.rest[10:]
	return true
}

// mayHave reports whether the numbers may include one from low to high. low and high lie strictly
// between the smallest and the largest number.
func mayHave(gaps []byte, smallest, low, high text.Number) bool {
	for c := coversOf(gaps, smallest); c.next() && c.first <= high; {
		if c.end > low {
			return true
		}
	}
	return false
}
