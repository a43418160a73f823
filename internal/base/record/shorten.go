package record

import (
	"encoding/binary"
	"errors"
)

// RawHeaders returns the record's headers; none if they are malformed.
func (v *View) RawHeaders() RawHeaders {
	f := fields{b: v.headers}
	for i := int32(0); i < v.count && f.p >= 0; i++ {
		f.bytes()
		f.bytes()
	}
	if f.p != len(v.headers) {
		return nil
	}
	return v.headers
}

// Shorten returns a client's valid batch without the records for whose index drops returns true. It
// must keep at least one. The result is new memory, with the same codec and producer.
//
// Clients add a record's index to the base offset of the response, so the kept records keep their
// distances. The batch ends with the last of them, or consumers would never reach the log's end. It
// begins at the index skip, which must not be above that of the first kept record. For example,
// if the records 2, 3 and 5 of eight are kept and skip is 2, they get the offset deltas 0, 1 and
// 3, and the base sequence number rises by 2. The base timestamp becomes that of record 2.
func (c *Codecs) Shorten(b Batch, skip int32, drops func(index int32) bool) (Batch, error) {
	var m Buffer
	defer m.Release()
	data, err := c.plain(&m, b, 0, claim{copies: 2})
	if err != nil {
		return nil, err
	}
	var kept []byte
	count, lastDelta, first, largest := 0, int32(0), NoTimestamp, NoTimestamp
	cursor := b.Cursor(data)
	for i := int32(0); cursor.Next(); i++ {
		if drops(i) {
			continue
		}
		body := data[cursor.fields:cursor.End]
		f := fields{b: body, p: 1}
		timestamp := b.BaseTimestamp() + f.varint()
		if f.varint32(); f.p < 0 || i < skip {
			return nil, errRecord(i)
		}
		if count == 0 {
			first = timestamp
		}
		count, lastDelta, largest = count+1, i-skip, max(largest, timestamp)
		kept = appendVarint(kept, int64(1+varintSize(timestamp-first)+varintSize(int64(lastDelta))+len(body)-f.p))
		kept = appendVarint(append(kept, body[0]), timestamp-first)
		kept = appendVarint(kept, int64(lastDelta))
		kept = append(kept, body[f.p:]...)
	}
	if cursor.Err != nil {
		return nil, cursor.Err
	}
	if count == 0 {
		return nil, errors.New("a shortened batch needs a record")
	}
	head := Batch(append([]byte(nil), b[:HeaderSize]...))
	binary.BigEndian.PutUint32(head[offLastOffsetDelta:], uint32(lastDelta))
	binary.BigEndian.PutUint64(head[offBaseTimestamp:], uint64(first))
	if b.BaseSequence() >= 0 {
		binary.BigEndian.PutUint32(head[offBaseSequence:], uint32(AddSequence(b.BaseSequence(), skip)))
	}
	f := Filter{Codecs: c}
	return f.rebuild(nil, head, kept, count, NoTimestamp, largest)
}
