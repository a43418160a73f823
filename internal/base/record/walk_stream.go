package record

import (
	"bytes"
	"io"
	"sync"

	"chronik/internal/base/kafka"
)

// streamWindow is the memory for validating a compressed batch, without the decoder's own, in
// bytes.
const streamWindow = 32 << 10

// stream reads records from a decoder through a window of fixed size and counts the bytes consumed.
type stream struct {
	r      io.Reader
	buf    []byte
	p, end int         // unread: buf[p:end]
	left   int64       // bytes that may still be decoded
	err    error       // sticky; io.EOF at the end
	large  *sync.Mutex // locked while buf exceeds gatherShared
}

// walkCompressed applies the checks of walk to compressed records without decompressing them into
// memory as a whole. It returns how many bytes of data contain the records: Kafka's clients and
// brokers ignore the bytes after a gzip, lz4 or snappy stream.
func (c *Codecs) walkCompressed(w *walker, codec Codec, data []byte, limit int64) (used int, err error) {
	given := len(data)
	if codec == LZ4 {
		n, err := lz4Frame(data)
		if err != nil {
			return 0, decodeError(codec, err, limit)
		}
		data = data[:n]
	}
	c.decoders.take()
	defer c.decoders.release()
	fresh := *w
	windows, n := c.windows(limit)
	used, again, err := c.walkOnce(w, codec, data, limit, windows[0])
	for i := 1; again && i < n; i++ {
		*w = fresh
		used, again, err = c.walkOnce(w, codec, data, limit, windows[i])
	}
	if err != nil && codec == LZ4 && len(data) < given {
		err = kafka.ErrInvalidRecord.With("%v; %d bytes after the lz4 frame: all records of a batch must be in one frame", err, given-len(data))
	}
	return used, err
}

func (c *Codecs) walkOnce(w *walker, codec Codec, data []byte, limit int64, window uint64) (used int, again bool, err error) {
	src := bytes.NewReader(data)
	r, err := c.open(codec, src, window, limit)
	if err != nil {
		return 0, err == errTooMuchOutput, decodeError(codec, err, limit)
	}
	defer r.put()
	s, ok := c.walk.Get().(*stream)
	if !ok {
		s = &stream{buf: make([]byte, streamWindow), large: &c.large}
	}
	s.r, s.p, s.end, s.left, s.err = r, 0, 0, limit, nil
	defer func() { s.r = nil; s.shrink(); c.walk.Put(s) }()
	err = w.walkStream(s)
	switch {
	case err == nil && (codec == Gzip || codec == Snappy):
		return len(data) - src.Len(), false, nil
	case err == nil:
		return len(data), false, nil
	case s.err != nil && s.err != io.EOF:
		return 0, s.err != errTooMuchOutput && r.needsMemory(s.err), decodeError(codec, s.err, limit)
	}
	return 0, false, err
}

func (w *walker) walkStream(s *stream) error {
	w.max = NoTimestamp
	for i := int32(0); i < w.count; i++ {
		size, ok := s.varint(maxVarint32)
		if !ok {
			return errEnd(i)
		}
		if size < 0 {
			return errSize(i, int32(size), s.end-s.p)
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
	}
	if s.more() {
		return kafka.ErrInvalidRecord.With("bytes after the last of %d records", w.count)
	}
	if s.err != io.EOF {
		return s.err // the decoder's own checksum comes after the last byte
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

// taken returns the number of bytes consumed, plus a constant. Only differences are meaningful.
func (s *stream) taken() int64 { return -s.left - int64(s.end-s.p) }

// more reports whether the window has at least one byte, after reading more if necessary. If not,
// err is set.
func (s *stream) more() bool {
	for s.p == s.end {
		if s.err != nil {
			return false
		}
		n, err := s.r.Read(s.buf)
		s.p, s.end, s.err = 0, n, err
		if s.left -= int64(n); s.left < 0 {
			s.p, s.end, s.err = 0, 0, errTooMuchOutput
		}
	}
	return true
}

// varint decodes a zigzag varint of at most most bytes.
func (s *stream) varint(most int) (int64, bool) {
	if most == maxVarint32 && s.end-s.p >= maxVarint32 {
		v, p := varint32(s.buf[:s.end], s.p)
		if p < 0 {
			return 0, false
		}
		s.p = p
		return int64(v), true
	}
	if most != maxVarint32 && s.end-s.p >= most {
		v, p := varint(s.buf[:s.end], s.p)
		if p < 0 {
			return 0, false
		}
		s.p = p
		return v, true
	}
	var tmp [10]byte
	for n := 0; n < most; {
		if !s.more() {
			return 0, false
		}
		tmp[n] = s.buf[s.p]
		s.p++
		n++
		if tmp[n-1] >= 0x80 {
			continue
		}
		if most == maxVarint32 {
			v, _ := varint32(tmp[:n], 0)
			return int64(v), true
		}
		v, _ := varint(tmp[:n], 0)
		return v, true
	}
	return 0, false
}

// skip consumes n bytes; none if n is negative, which stands for null.
func (s *stream) skip(n int64) bool {
	for n > 0 {
		if !s.more() {
			return false
		}
		step := min(n, int64(s.end-s.p))
		s.p += int(step)
		n -= step
	}
	return true
}
