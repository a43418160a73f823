package record

import (
	"bytes"
	"io"
	"sync"
)

// streamWindow is the memory for reading a compressed batch, without the decoder's own, in bytes.
const streamWindow = 32 << 10

// stream reads records from a decoder through a window of fixed size and counts the bytes consumed.
type stream struct {
	r      io.Reader
	buf    []byte
	p, end int         // the unread bytes are buf[p:end]
	left   int64       // bytes that may still be decoded
	err    error       // the first error; io.EOF at the end of the input
	large  *sync.Mutex // locked while buf exceeds gatherShared
}

// readStream calls read with a stream of the decompressed data. If the decoder turns out to need
// more memory, read is called again with a new stream from the start. used is the number of bytes
// of data that belong to the stream, if read has reached its end.
func (c *Codecs) readStream(codec Codec, data []byte, limit int64, read func(*stream) error) (used int, err error) {
	c.decoders.take()
	defer c.decoders.release()
	windows, n := c.windows(limit)
	used, again, err := c.readOnce(codec, data, limit, windows[0], read)
	for i := 1; again && i < n; i++ {
		used, again, err = c.readOnce(codec, data, limit, windows[i], read)
	}
	return used, err
}

func (c *Codecs) readOnce(codec Codec, data []byte, limit int64, window uint64, read func(*stream) error) (used int, again bool, err error) {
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
	err = read(s)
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

// gatherShared is the record size, in bytes, up to which any number of streams may buffer a record
// at the same time. Only one stream at a time buffers a larger record, because a small compressed
// request can contain a record of hundreds of megabytes.
const gatherShared = 2 << 20

// gather makes the window contain the next n bytes. If it returns false, err is set.
func (s *stream) gather(n int) bool {
	for s.end-s.p < n {
		if s.err != nil {
			return false
		}
		if s.p > 0 {
			s.p, s.end = 0, copy(s.buf, s.buf[s.p:s.end])
		}
		if s.end == len(s.buf) { // grow with the data, not with the length that the record claims
			s.grow()
		}
		var read int
		read, s.err = s.r.Read(s.buf[s.end:])
		s.end += read
		if s.left -= int64(read); s.left < 0 {
			s.p, s.end, s.err = 0, 0, errTooMuchOutput
		}
	}
	return true
}

func (s *stream) grow() {
	size := 2 * len(s.buf)
	if size <= cap(s.buf) {
		s.buf = s.buf[:size]
		return
	}
	if len(s.buf) == gatherShared {
		s.large.Lock()
	}
	s.buf = append(make([]byte, 0, size), s.buf...)[:size]
}

// shrink returns the window to its normal size after a large record, and lets other streams hold
// large records again.
func (s *stream) shrink() {
	if len(s.buf) > gatherShared {
		s.buf = make([]byte, streamWindow)
		s.large.Unlock()
	}
	s.buf = s.buf[:streamWindow]
}
