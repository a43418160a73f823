package datafile

import (
	"bytes"
	"encoding/binary"
	"math/big"

	"github.com/parquet-go/parquet-go"
)

// Iceberg stores a decimal in the smallest of three types that holds its precision.
const (
	int32Digits = 9
	int64Digits = 18
)

func decimalType(precision int) parquet.Type {
	switch {
	case precision <= int32Digits:
		return parquet.Int32Type
	case precision <= int64Digits:
		return parquet.Int64Type
	}
	return parquet.FixedLenByteArrayType(decimalBytes(precision))
}

// decimalBytes returns the number of bytes of the largest unscaled integer.
func decimalBytes(precision int) int {
	limit := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(precision)), nil)
	return limit.BitLen()/8 + 1
}

// decimalValue returns the stored form of an unscaled integer that has at most that many digits.
func decimalValue(unscaled []byte, precision int) parquet.Value {
	if precision <= int64Digits {
		n := int64(0)
		if len(unscaled) > 0 {
			n = int64(int8(unscaled[0])) >> 7 // the sign in all bits
		}
		for _, b := range unscaled {
			n = n<<8 | int64(b)
		}
		if precision <= int32Digits {
			return parquet.Int32Value(int32(n))
		}
		return parquet.Int64Value(n)
	}
	return parquet.FixedLenByteArrayValue(resize(unscaled, decimalBytes(precision)))
}

// resize returns a two's complement integer with another number of bytes.
func resize(n []byte, size int) []byte {
	fill := byte(0)
	if len(n) > 0 && n[0] >= 0x80 {
		fill = 0xff
	}
	if len(n) >= size {
		return n[len(n)-size:]
	}
	return append(bytes.Repeat([]byte{fill}, size-len(n)), n...)
}

// decimalBound returns the bound of a decimal in Iceberg's form: big-endian, in as few bytes as
// possible.
func decimalBound(stored []byte, precision int) []byte {
	n := bytes.Clone(stored)
	switch {
	case precision <= int32Digits:
		n = binary.BigEndian.AppendUint32(nil, binary.LittleEndian.Uint32(stored))
	case precision <= int64Digits:
		n = binary.BigEndian.AppendUint64(nil, binary.LittleEndian.Uint64(stored))
	}
	for len(n) > 1 && (n[0] == 0 && n[1] < 0x80 || n[0] == 0xff && n[1] >= 0x80) {
		n = n[1:]
	}
	return n
}

// compareSigned compares two integers of the same size.
func compareSigned(a, b []byte) int {
	if a[0]^b[0] >= 0x80 { // only one is negative
		return bytes.Compare(b[:1], a[:1])
	}
	return bytes.Compare(a, b)
}
