package record

import (
	"iter"

	"chronik/internal/base/kafka"
)

// Record is one record of a batch. Its slices refer to the batch, or to memory allocated for a
// compressed batch; nothing else writes to them. A null key or value is nil, but an empty one is
// not.
type Record struct {
	Offset     kafka.Offset
	Timestamp  int64 // milliseconds since 1970
	Sequence   int32 // NoSequence without an idempotent producer
	Key, Value []byte
	Headers    []Header
}

// Header is a record's header. Value may be nil.
type Header struct {
	Key   string
	Value []byte
}

// headersMax limits the headers of a [Record]. Each takes 40 bytes of memory, but may take only 2
// in a batch, and next to nothing compressed. An uncompressed batch of 1 MiB cannot have more.
const headersMax = 1 << 19

// parseRecord decodes the record at the start of data.
func parseRecord(b Batch, data []byte, i int32) (Record, []byte, error) {
	size, p := varint32(data, 0)
	if p < 0 {
		return Record{}, nil, errEnd(i)
	}
	if size < 0 || int(size) > len(data)-p {
		return Record{}, nil, errSize(i, size, len(data)-p)
	}
	f := fields{b: data[p : p+int(size)], p: 1}
	delta := f.varint()
	offsetDelta := f.varint32()
	r := Record{
		Offset:    b.BaseOffset() + kafka.Offset(offsetDelta),
		Timestamp: b.BaseTimestamp() + delta,
		Sequence:  NoSequence,
		Key:       f.bytes(),
		Value:     f.bytes(),
	}
	if b.TimestampType() == LogAppendTime {
		r.Timestamp = b.MaxTimestamp()
	}
	if b.BaseSequence() >= 0 {
		r.Sequence = AddSequence(b.BaseSequence(), offsetDelta)
	}
	n := f.varint32()
	if n < 0 || int(n) > len(f.b)-f.p {
		f.p = -1
	}
	if n > headersMax && f.p >= 0 {
		return Record{}, nil, kafka.ErrMessageTooLarge.With("the record at offset %d has %d headers, but at most %d can be read", r.Offset, n, headersMax)
	}
	if n > 0 && f.p >= 0 {
		r.Headers = make([]Header, 0, min(n, 16))
		for range n {
			key := f.bytes()
			if key == nil {
				f.p = -1
			}
			r.Headers = append(r.Headers, Header{Key: string(key), Value: f.bytes()})
			if f.p < 0 {
				break
			}
		}
	}
	if f.p != len(f.b) {
		return Record{}, nil, errRecord(i)
	}
	return r, data[p+int(size):], nil
}

// fields decodes the fields of a record in order; p is -1 after a field that does not fit.
type fields struct {
	b []byte
	p int
}

func (f *fields) varint() int64 {
	if f.p < 0 {
		return 0
	}
	var v int64
	v, f.p = varint(f.b, f.p)
	return v
}

func (f *fields) varint32() int32 {
	if f.p < 0 {
		return 0
	}
	var v int32
	v, f.p = varint32(f.b, f.p)
	return v
}

// bytes decodes a length-prefixed byte string; nil for a negative length.
func (f *fields) bytes() []byte {
	n := f.varint32()
	if f.p < 0 || n < 0 {
		return nil
	}
	if int(n) > len(f.b)-f.p {
		f.p = -1
		return nil
	}
	v := f.b[f.p : f.p+int(n) : f.p+int(n)]
	f.p += int(n)
	return v
}

// Records contain zigzag varints: at most 5 bytes for an int32, 10 for an int64.

const maxVarint32 = 5

// varint decodes the zigzag int64 at p and returns the position after it, or -1 if it is malformed.
func varint(b []byte, p int) (int64, int) {
	if uint(p) < uint(len(b)) && b[p] < 0x80 {
		c := b[p]
		return int64(c>>1) ^ -int64(c&1), p + 1
	}
	return longVarint(b, p)
}

func longVarint(b []byte, p int) (int64, int) {
	var v uint64
	for shift := uint(0); shift < 70; shift += 7 {
		if uint(p) >= uint(len(b)) {
			return 0, -1
		}
		c := b[p]
		p++
		v |= uint64(c&0x7f) << shift
		if c < 0x80 {
			return int64(v>>1) ^ -int64(v&1), p
		}
	}
	return 0, -1
}

// varint32 decodes a zigzag int32.
func varint32(b []byte, p int) (int32, int) {
	if uint(p) < uint(len(b)) && b[p] < 0x80 {
		c := b[p]
		return int32(c>>1) ^ -int32(c&1), p + 1
	}
	return longVarint32(b, p)
}

func longVarint32(b []byte, p int) (int32, int) {
	var v uint32
	for i := range maxVarint32 {
		if uint(p) >= uint(len(b)) {
			return 0, -1
		}
		c := b[p]
		p++
		v |= uint32(c&0x7f) << (7 * i)
		if c < 0x80 {
			return int32(v>>1) ^ -int32(v&1), p
		}
	}
	return 0, -1
}

// appendVarint appends v in zigzag encoding.
func appendVarint(dst []byte, v int64) []byte {
	u := uint64(v)<<1 ^ uint64(v>>63)
	for u >= 0x80 {
		dst = append(dst, byte(u)|0x80)
		u >>= 7
	}
	return append(dst, byte(u))
}

// varintSize returns the number of bytes that appendVarint appends.
func varintSize(v int64) int {
	u := uint64(v)<<1 ^ uint64(v>>63)
	n := 1
	for u >= 0x80 {
		u >>= 7
		n++
	}
	return n
}

// View is a record whose fields point into its batch. Unlike a [Record], it allocates nothing.
type View struct {
	Offset     kafka.Offset
	Timestamp  int64  // milliseconds since 1970
	Key, Value []byte // nil if null

	headers []byte
	count   int32
}

// Headers iterates over the headers' names and values. A value may be nil.
func (v *View) Headers() iter.Seq2[[]byte, []byte] {
	return func(yield func([]byte, []byte) bool) {
		f := fields{b: v.headers}
		for range v.count {
			name := f.bytes()
			value := f.bytes()
			if f.p < 0 || !yield(name, value) {
				return
			}
		}
	}
}

// Views calls visit for each record of a batch until visit returns false. data are the decompressed
// records; see [Codecs.Plain]. It does not check the CRC. The error is INVALID_RECORD.
func (b Batch) Views(data []byte, visit func(*View) bool) error {
	var v View
	c := b.Cursor(data)
	for c.Next() && c.View(&v) && visit(&v) {
	}
	return c.Err
}

// Cursor moves over the records of a batch. For records that are not viewed, it reads only the
// length.
type Cursor struct {
	Begin, End int   // positions of the current record in the batch's decompressed records
	Err        error // INVALID_RECORD, if Next or View returned false for an invalid record

	b           Batch
	data        []byte
	fields      int // position after the current record's length
	next, count int32
}

// Cursor returns a cursor before the first record. data are as for [Batch.Views].
func (b Batch) Cursor(data []byte) Cursor { return Cursor{b: b, data: data, count: b.Count()} }

// Next moves to the next record. It returns false if there is none.
func (c *Cursor) Next() bool {
	if c.next >= c.count {
		return false
	}
	size, p := varint32(c.data, c.End)
	switch {
	case p < 0:
		c.Err = errEnd(c.next)
		return false
	case size < 0 || int(size) > len(c.data)-p:
		c.Err = errSize(c.next, size, len(c.data)-p)
		return false
	}
	c.Begin, c.fields, c.End = c.End, p, p+int(size)
	c.next++
	return true
}

// View sets v to the current record. It returns false if the record is invalid.
func (c *Cursor) View(v *View) bool {
	f := fields{b: c.data[c.fields:c.End], p: 1}
	v.Timestamp = c.b.BaseTimestamp() + f.varint()
	if c.b.TimestampType() == LogAppendTime {
		v.Timestamp = c.b.MaxTimestamp()
	}
	v.Offset = c.b.BaseOffset() + kafka.Offset(f.varint32())
	v.Key, v.Value = f.bytes(), f.bytes()
	v.count = f.varint32()
	if f.p < 0 || v.count < 0 {
		c.Err = errRecord(c.next - 1)
		return false
	}
	v.headers = f.b[f.p:]
	return true
}
