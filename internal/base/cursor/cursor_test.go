package cursor

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"

	"chronik/internal/base/kafka"
)

type message struct {
	kind      uint8
	code      int16
	partition kafka.TopicPartition
	start     kafka.EpochOffset
	size      uint64
	delta     int64
	text      [2]byte
}

var example = message{
	kind: 1, code: -2, partition: kafka.TopicPartition{Topic: kafka.TopicID{3, 15: 4}, Partition: 258},
	start: kafka.EpochOffset{Epoch: -1, Offset: 1 << 40}, size: 300, delta: math.MinInt64, text: [2]byte{'o', 'k'},
}

func (m message) encode(order binary.AppendByteOrder) []byte {
	b := order.AppendUint16([]byte{m.kind}, uint16(m.code))
	b = order.AppendUint32(append(b, m.partition.Topic[:]...), uint32(m.partition.Partition))
	b = order.AppendUint64(order.AppendUint32(b, uint32(m.start.Epoch)), uint64(m.start.Offset))
	return append(binary.AppendVarint(binary.AppendUvarint(b, m.size), m.delta), m.text[:]...)
}

func decode(c Cursor) (message, error) {
	m := message{kind: c.Uint8(), code: c.Int16(), partition: c.TopicPartition(), start: c.EpochOffset()}
	m.size, m.delta = c.Uvarint(), c.Varint()
	copy(m.text[:], c.Bytes(2))
	return m, c.Done()
}

func TestFirstErrorStays(t *testing.T) {
	c := BigEndian([]byte{1, 2, 3})
	c.Require(c.Uint8() == 0)
	if v := c.Uint8(); v != 0 || c.Len() != 0 || c.Err() != ErrInvalid || c.Done() != ErrInvalid {
		t.Errorf("read %d with %d bytes left: %v", v, c.Len(), c.Err())
	}
}

func TestLengthsFromTheInput(t *testing.T) {
	for n, want := range map[uint64]error{0: nil, 2: nil, 3: ErrShort, 1 << 62: ErrShort, math.MaxUint64: ErrShort} {
		c := BigEndian(make([]byte, 11))
		if got := c.Count(n, 4); c.Err() != want || want == nil && got != int(n) || want != nil && got != 0 {
			t.Errorf("Count(%d, 4) of 11 bytes = %d, %v", n, got, c.Err())
		}
	}
	c := BigEndian([]byte{1})
	if b := c.Bytes(-1); b != nil || c.Err() != ErrShort {
		t.Errorf("Bytes(-1) = %v, %v", b, c.Err())
	}
}

func TestVarintOverflows(t *testing.T) {
	c := BigEndian(append(bytes.Repeat([]byte{0xff}, binary.MaxVarintLen64), 1))
	if v := c.Uvarint(); v != 0 || c.Err() == nil {
		t.Errorf("read %d, %v", v, c.Err())
	}
}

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
	}
}
