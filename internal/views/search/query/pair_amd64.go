//go:build !portable

package query

// vectorBytes is the size of a register of SSE2, which all amd64 processors have.
const vectorBytes = 16

func indexPair(firsts, seconds []byte, first, second byte) int {
	if len(firsts) < vectorBytes {
		return indexPairPortable(firsts, seconds, first, second)
	}
	const ones = 0x01010101
	return indexPairSSE2(&firsts[0], &seconds[:len(firsts)][0], len(firsts), uint32(first|caseBit)*ones, uint32(second|caseBit)*ones)
}

// indexPairSSE2 is [indexPairPortable] for n bytes, at least vectorBytes. first and second have
// their byte four times, with the caseBit.
//
//go:noescape
func indexPairSSE2(firsts, seconds *byte, n int, first, second uint32) int
