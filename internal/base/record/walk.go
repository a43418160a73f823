package record

import (
	"io"

	"chronik/internal/base/kafka"
)

// walker checks the records of one batch. Validate creates one for each batch.
type walker struct {
	count     int32
	base      int64 // the records' timestamps are relative to this
	fixed     bool  // all timestamps are base, because the batch has LogAppendTime
	needKeys  bool
	sizeMax   int32 // size limit of a record, without its length prefix
	low, high int64 // bounds of a timestamp, inclusive
	refuseAll bool  // reject all records: a producer may not set LogAppendTime
	now       int64 // the current time, in milliseconds since 1970
	inspector Inspector
	exempt    *Exempt

	max        int64 // largest timestamp seen so far
	errs       []RecordError
	wrong      int  // number of rejected records, including those not listed
	keyless    int  // those of them that lack a key
	badTime    bool // a record was rejected for its timestamp
	unfinished bool // the inspector has not seen all records
}

// walk checks uncompressed records without copying or allocating.
func (w *walker) walk(data []byte) error {
	w.max = NoTimestamp
	i, rest, err := w.walkWhole(0, data)
	switch {
	case err != nil:
		return err
	case i < w.count:
		size, p := varint32(rest, 0)
		if p < 0 {
			return errEnd(i)
		}
		return errSize(i, size, len(rest)-p)
	case len(rest) > 0:
		return errBytesAfter(len(rest), w.count)
	}
	return nil
}

// walkWhole checks the records from number i on, up to the first one that data does not contain
// completely, or that is too large. It returns the number of that record, and the bytes from its
// start on. It is the hot path of Produce: lengths and deltas of one or two bytes, the most common
// ones, are decoded inline.
func (w *walker) walkWhole(i int32, data []byte) (next int32, rest []byte, err error) {
	for ; i < w.count; i++ {
		var size, n int32
		p := 2
		if len(data) >= 2 && data[1] < 0x80 && data[0] >= 0x80 {
			u := uint32(data[0]&0x7f) | uint32(data[1])<<7
			size = int32(u>>1) ^ -int32(u&1)
		} else if size, p = varint32(data, 0); p < 0 {
			break
		}
		if uint32(size) > uint32(w.sizeMax) || int64(size) > int64(len(data)-p) {
			break
		}
		r := data[p : p+int(size)]
		data = data[p+int(size):]

		var delta int64
		q := 2 // skip the unused attributes byte and a one-byte timestamp delta
		if len(r) > 1 && r[1] < 0x80 {
			delta = int64(r[1]>>1) ^ -int64(r[1]&1)
		} else if delta, q = varint(r, 1); q < 0 {
			return i, nil, errRecord(i)
		}
		if u := uint32(i) << 1; u < 0x80 && q < len(r) && r[q] == byte(u) {
			q++
		} else if u >= 0x80 && u < 0x4000 && q+2 <= len(r) && r[q] == byte(u|0x80) && r[q+1] == byte(u>>7) {
			q += 2
		} else if d, behind := varint32(r, q); behind < 0 || d != i {
			return i, nil, errRecordOffset(i)
		} else {
			q = behind
		}
		keyAt, keySize := 0, int32(-1)
		if q < len(r) && r[q] == 1 { // 1 encodes the length -1, which means null
			q++
		} else {
			keySize, q = varint32(r, q)
			if q < 0 || int64(keySize) > int64(len(r)-q) {
				return i, nil, errRecord(i)
			}
			keyAt = q
			q += int(max(keySize, 0))
		}
		if q+2 <= len(r) && r[q+1] < 0x80 && r[q] >= 0x80 {
			u := uint32(r[q]&0x7f) | uint32(r[q+1])<<7
			n = int32(u>>1) ^ -int32(u&1)
			q += 2
		} else if n, q = varint32(r, q); q < 0 {
			return i, nil, errRecord(i)
		}
		if int64(n) > int64(len(r)-q) {
			return i, nil, errRecord(i)
		}
		valueAt := q
		q += int(max(n, 0))
		// Most records have no headers, which is a single 0.
		if (q != len(r)-1 || r[q] != 0) && headers(r, q) != len(r) {
			return i, nil, errRecord(i)
		}
		w.take(i, delta, keySize < 0)
		if w.inspector != nil && !w.exempt.passes(r, span{keyAt, keySize}, span{valueAt, n}) {
			w.inspect(i, r)
		}
	}
	return i, data, nil
}

// take checks the timestamp and key of a record.
func (w *walker) take(i int32, delta int64, nullKey bool) {
	ts := w.base
	if !w.fixed {
		ts += delta
	}
	w.max = max(w.max, ts)
	if ts < w.low || ts > w.high || nullKey && w.needKeys || w.refuseAll {
		w.refuse(i, ts, nullKey)
	}
}

// headers returns the position after a record's headers, or -1 if they are malformed.
func headers(r []byte, q int) int {
	n, q := varint32(r, q)
	if q < 0 || n < 0 || int64(n) > int64(len(r)-q) {
		return -1
	}
	for range n {
		var size int32
		if size, q = varint32(r, q); q < 0 || size < 0 || int64(size) > int64(len(r)-q) {
			return -1
		}
		q += int(size)
		if size, q = varint32(r, q); q < 0 || int64(size) > int64(len(r)-q) {
			return -1
		}
		if size > 0 {
			q += int(size)
		}
	}
	return q
}

// refuse records why a record is rejected. Like Kafka it checks the key first, then the timestamp.
func (w *walker) refuse(i int32, ts int64, nullKey bool) {
	var msg string
	switch {
	case nullKey && w.needKeys:
		msg = "a compacted topic takes no record without a key"
		w.keyless++
	case !w.refuseAll && ts == NoTimestamp:
		return // a record without a timestamp is not checked
	case !w.refuseAll:
		msg = kafka.ErrInvalidTimestamp.With("timestamp %d is outside of [%d, %d] "+
			"(message.timestamp.before.max.ms and message.timestamp.after.max.ms)", ts, w.low, w.high).Msg
		if unit := LikelyUnit(ts, w.now); unit != "" {
			msg += "; it seems to be in " + unit + ", timestamps are in milliseconds"
		}
		w.badTime = true
	default:
		msg = "a producer must not set the timestamp type LogAppendTime"
		w.badTime = true
	}
	w.wrong++
	if len(w.errs) < maxRecordErrors {
		w.errs = append(w.errs, RecordError{Index: i, Message: msg})
	}
}

// verdict returns the error for the rejected records; nil if there are none.
func (w *walker) verdict() error {
	if w.wrong == 0 {
		return nil
	}
	e := &ValidationError{Err: kafka.ErrInvalidRecord, Records: w.errs, Keyless: w.keyless == w.wrong}
	if w.badTime {
		e.Err = kafka.ErrInvalidTimestamp
	}
	least := ""
	if w.unfinished {
		least = "at least "
	}
	e.Err = e.Err.With("%s%d of the batch's %d records are refused; the first, number %d: %s",
		least, w.wrong, w.count, w.errs[0].Index, w.errs[0].Message)
	return e
}

func errEnd(i int32) error {
	return kafka.ErrInvalidRecord.With("the record batch ends before record %d", i)
}

func errAfterLast(count int32) error {
	return kafka.ErrInvalidRecord.With("bytes after the last of %d records", count)
}

func errBytesAfter(n int, count int32) error {
	return kafka.ErrInvalidRecord.With("%d bytes after the last of %d records", n, count)
}

func errSize(i, size int32, left int) error {
	return kafka.ErrInvalidRecord.With("record %d claims %d bytes, %d are left", i, size, left)
}

func errRecord(i int32) error {
	return kafka.ErrInvalidRecord.With("record %d is malformed: its fields do not fit its length", i)
}

func errRecordOffset(i int32) error {
	return kafka.ErrInvalidRecord.With("record %d does not have offset delta %d: the deltas of a batch count up from 0", i, i)
}

// Inspector applies rules to the content of records; see [Limits].
type Inspector interface {
	// Inspect returns an error if the record is refused. It may also return an Exempt, which
	// describes later records for which Inspect need not be called. Inspect must not wait for I/O,
	// nor keep the slices. It may be called several times for one record.
	Inspect(key, value []byte, headers RawHeaders) (*Exempt, error)
}

// RawHeaders are the well-formed headers of a record, after their count. They are empty if the
// record has none.
type RawHeaders []byte

// Next returns the first header and the others. h must not be empty.
func (h RawHeaders) Next() (name, value []byte, rest RawHeaders) {
	f := fields{b: h}
	name, value = f.bytes(), f.bytes()
	return name, value, h[f.p:]
}

// inspect passes a well-formed record to the inspector. r is the record without its length prefix.
func (w *walker) inspect(i int32, r []byte) {
	switch n := len(w.errs); {
	case n > 0 && w.errs[n-1].Index == i:
		return
	case n == maxRecordErrors:
		w.unfinished = true // stop inspecting, because an inspector's errors are expensive
		return
	}
	f := fields{b: r, p: 1}
	f.varint()
	f.varint32()
	key, value := f.bytes(), f.bytes()
	f.varint32()
	var err error
	if w.exempt, err = w.inspector.Inspect(key, value, r[f.p:]); err != nil {
		w.wrong++
		w.errs = append(w.errs, RecordError{Index: i, Message: err.Error()})
	}
}

// walkCompressed applies the checks of walk to compressed records without decompressing them into
// memory as a whole.
func (c *Codecs) walkCompressed(w *walker, codec Codec, data []byte, limit int64) (framing, error) {
	fresh := *w
	f, err := c.readStream(input{codec: codec, data: data, limit: limit, strict: true}, func(s *stream) error {
		*w = fresh
		return w.walkStream(s)
	})
	if err != nil && codec == LZ4 && f.trailing > 0 {
		err = kafka.ErrInvalidRecord.With("%v; %d bytes after the lz4 frame: all records of a batch must be in one frame", err, f.trailing)
	}
	return f, err
}

// walkStream checks the records that lie in the window like uncompressed ones. Only a record that
// crosses the end of the window is read field by field, which takes five times as long.
func (w *walker) walkStream(s *stream) error {
	w.max = NoTimestamp
	for i := int32(0); ; i++ {
		next, rest, err := w.walkWhole(i, s.buf[s.p:s.end])
		if err != nil {
			return err
		}
		s.p = s.end - len(rest)
		if i = next; i >= w.count {
			break
		}
		if err := w.walkCrossing(s, i); err != nil {
			return err
		}
	}
	if s.more() {
		return errAfterLast(w.count)
	}
	if s.err != io.EOF {
		return s.err // the decoder's own checksum comes after the last byte
	}
	return nil
}

// walkCrossing checks record i, which may extend beyond the window.
func (w *walker) walkCrossing(s *stream, i int32) error {
	size, ok := s.varint(maxVarint32)
	if !ok {
		return errEnd(i)
	}
	if size < 0 {
		return errSize(i, int32(size), s.end-s.p)
	}
	if size > int64(w.sizeMax) {
		return kafka.ErrInvalidRecord.With("record %d has %d bytes when decompressed, which exceeds the topic's max.decompressed.message.bytes of %d",
			i, size, w.sizeMax)
	}
	if w.inspector != nil && int(size) > s.end-s.p && !s.gather(int(size)) {
		return errRecord(i)
	}
	start := s.taken()
	delta, key, value, err := w.streamRecord(s, i)
	if err != nil {
		return err
	}
	if s.taken()-start != size {
		return errRecord(i)
	}
	w.take(i, delta, key.size < 0)
	if w.inspector != nil && !w.exempt.passes(s.buf[:s.p], key, value) {
		w.inspect(i, s.buf[s.p-int(size):s.p])
	}
	return nil
}

// streamRecord reads one record, whose length prefix has been read. key and value are positions in
// the window; they are valid only if the window held the whole record.
func (w *walker) streamRecord(s *stream, i int32) (delta int64, key, value span, err error) {
	if !s.skip(1) {
		return 0, key, value, errRecord(i)
	}
	delta, ok := s.varint(10)
	if !ok {
		return 0, key, value, errRecord(i)
	}
	if d, ok := s.varint(maxVarint32); !ok || d != int64(i) {
		return 0, key, value, errRecordOffset(i)
	}
	keySize, ok1 := s.varint(maxVarint32)
	key = span{s.p, int32(keySize)}
	ok1 = ok1 && s.skip(keySize)
	valueSize, ok2 := s.varint(maxVarint32)
	value = span{s.p, int32(valueSize)}
	ok2 = ok2 && s.skip(valueSize)
	n, ok3 := s.varint(maxVarint32)
	if !ok1 || !ok2 || !ok3 || n < 0 {
		return 0, key, value, errRecord(i)
	}
	for range n {
		k, ok := s.varint(maxVarint32)
		if !ok || k < 0 || !s.skip(k) {
			return 0, key, value, errRecord(i)
		}
		v, ok := s.varint(maxVarint32)
		if !ok || !s.skip(v) {
			return 0, key, value, errRecord(i)
		}
	}
	return delta, key, value, nil
}
