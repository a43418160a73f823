package record

import (
	"iter"

	"chronik/internal/base/kafka"
)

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

// Plain returns the decompressed records of a batch. The result is a part of the batch or, for a
// compressed batch, dst, which Plain overwrites and grows.
func (c *Codecs) Plain(dst []byte, b Batch) (data, memory []byte, err error) {
	return c.PlainWithin(dst, b, DefaultMaxUncompressed)
}

// PlainWithin is like Plain, but returns MESSAGE_TOO_LARGE for compressed records of more than
// limit bytes.
func (c *Codecs) PlainWithin(dst []byte, b Batch, limit int64) (data, memory []byte, err error) {
	if b.Codec() == None {
		return b.Records(), dst, nil
	}
	if b.Count() == 0 {
		return nil, dst, nil
	}
	data, err = c.Decompress(dst[:0], b.Codec(), b.Records(), limit)
	return data, data, err
}
