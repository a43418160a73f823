//go:build integration

package cursor

import (
	"encoding/binary"
	"testing"
)

func TestDecodeDoesNotAllocate(t *testing.T) {
	for order, open := range map[binary.AppendByteOrder]func([]byte) Cursor{
		binary.BigEndian: BigEndian, binary.LittleEndian: LittleEndian,
	} {
		b := example.encode(order)
		if n := testing.AllocsPerRun(10, func() { _, _ = decode(open(b)); _, _ = decode(open(b[:9])) }); n > 0 {
			t.Errorf("%s: %v allocations", order, n)
		}
	}
}
