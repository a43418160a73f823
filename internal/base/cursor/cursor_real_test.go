//go:build integration

package cursor

import (
	"encoding/binary"
	"testing"
)

func TestDecode(t *testing.T) {
	for order, open := range map[binary.AppendByteOrder]func([]byte) Cursor{
		binary.BigEndian: BigEndian, binary.LittleEndian: LittleEndian,
	} {
		b := example.encode(order)
		if got, err := decode(open(b)); got != example || err != nil {
			t.Errorf("%s: got %+v, %v", order, got, err)
		}
		for n := range len(b) {
			if _, err := decode(open(b[:n])); err != ErrShort {
				t.Errorf("%s, %d of %d bytes: %v", order, n, len(b), err)
			}
		}
		if _, err := decode(open(append(b, 0))); err != ErrTrailing {
			t.Errorf("%s, one byte more: %v", order, err)
		}
		if n := testing.AllocsPerRun(10, func() { _, _ = decode(open(b)); _, _ = decode(open(b[:9])) }); n > 0 {
			t.Errorf("%s: %v allocations", order, n)
		}
	}
}
