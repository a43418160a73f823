package log

import (
	"sync"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/record"
)

// The CRC-32C of two concatenated byte strings follows from the CRC of each and the length of the
// second one: a CRC is a remainder of polynomials over GF(2), and appending n bytes multiplies by
// x^(8n). So an interval's checksum is combined from the checksums of its batches. A large batch's
// checksum is combined from the CRC of its first bytes and the CRC stored in the batch, which has
// just been verified.

const crcPolynomial = 0x82f63b78 // Castagnoli, reflected: bit 31 is x^0

// crcPowers has x^(2^k) modulo the polynomial.
var crcPowers = func() (t [32]uint32) {
	t[0] = 1 << 30
	for k := 1; k < len(t); k++ {
		t[k] = crcMultiply(t[k-1], t[k-1])
	}
	return t
}()

func crcMultiply(a, b uint32) uint32 {
	var product uint32
	for m := uint32(1) << 31; m != 0; m >>= 1 {
		if a&m != 0 {
			product ^= b
		}
		b = b>>1 ^ crcPolynomial&-(b&1)
	}
	return product
}

// crcShifts has x^(8n) modulo the polynomial for n below crcShiftMax, which is enough for most
// batches.
var crcShifts = sync.OnceValue(func() *[crcShiftMax]uint32 {
	t := &[crcShiftMax]uint32{0: 1 << 31}
	for n := 1; n < len(t); n++ {
		t[n] = crcMultiply(t[n-1], crcPowers[3])
	}
	return t
})

const crcShiftMax = 4 << 10

// combineCRC returns the CRC of bytes with CRC a followed by n bytes with CRC b.
func combineCRC(a, b uint32, n int64) uint32 {
	power := crcShifts()[n%crcShiftMax]
	for n, k := n/crcShiftMax, 3+12; n > 0; n, k = n>>1, k+1 {
		if n&1 != 0 {
			power = crcMultiply(crcPowers[k&31], power)
		}
	}
	return crcMultiply(power, a) ^ b
}

// crcFromHeader is the position from which a batch's own CRC covers it.
const crcFromHeader = 21

// crcOfBatch returns the CRC of a whole batch whose own CRC is valid.
func crcOfBatch(b record.Batch) uint32 {
	if len(b) < 4096 {
		return crc32c.Sum(b)
	}
	return combineCRC(crc32c.Sum(b[:crcFromHeader]), b.CRC(), int64(len(b)-crcFromHeader))
}
