package query

import (
	"encoding/binary"
	"math/bits"
)

// caseBit is the bit in which the cases of an ASCII letter differ.
const caseBit = 0x20

// pair is two bytes of a needle, with their distance. Few positions in a text have both, and vector
// instructions test many positions at once.
type pair struct {
	at            int // position of the first byte in the needle
	distance      int
	first, second byte
}

// in returns the first position at which data has the pair, -1 if there is none. It ignores the
// caseBit of all bytes.
func (p *pair) in(data []byte) int {
	if len(data) <= p.distance {
		return -1
	}
	return indexPair(data[:len(data)-p.distance], data[p.distance:], p.first, p.second)
}

// indexPairPortable returns the first position at which firsts has first and seconds has second,
// apart from their caseBit; -1 if there is none. Both slices have the same length.
func indexPairPortable(firsts, seconds []byte, first, second byte) int {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080
	i := 0
	for ; i+8 <= len(firsts); i += 8 {
		a, b := binary.LittleEndian.Uint64(firsts[i:i+8]), binary.LittleEndian.Uint64(seconds[i:i+8])
		differs := ((a ^ uint64(first)*ones) | (b ^ uint64(second)*ones)) &^ (caseBit * ones)
		if zeros := (differs - ones) &^ differs & highBits; zeros != 0 { // its lowest bit is in the first byte that is 0
			return i + bits.TrailingZeros64(zeros)/8
		}
	}
	for ; i < len(firsts); i++ {
		if ((firsts[i]^first)|(seconds[i]^second))&^caseBit == 0 {
			return i
		}
	}
	return -1
}
