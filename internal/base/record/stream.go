package record

import "io"

// streamWindow is the memory for reading a compressed batch, without the decoder's own, in bytes.
const streamWindow = 32 << 10

// stream reads records from a decoder through a window of fixed size and counts the bytes consumed.
type stream struct {
	r      io.Reader
	buf    []byte
	p, end int       // the unread bytes are buf[p:end]
	read   int64     // the bytes that r has returned
	err    error     // the first error; io.EOF at the end of the input
	d      *decoding // reserves the memory of a large record
}

// readStream is like decode, with a stream.
func (c *Codecs) readStream(in input, read func(*stream) error) (framing, error) {
	return c.decode(in, func(d *decoding) error {
		s, ok := c.walk.Get().(*stream)
		if !ok {
			s = &stream{buf: make([]byte, streamWindow)}
		}
		defer func() {
			if *s = (stream{buf: s.buf[:streamWindow]}); cap(s.buf) <= gatherShared {
				c.walk.Put(s)
			}
		}()
		s.r, s.d = d, d
		return read(s)
	})
}

// taken returns the number of bytes consumed.
func (s *stream) taken() int64 { return s.read - int64(s.end-s.p) }

// more reports whether the window has at least one byte, after reading more if necessary. If not,
// err is set.
func (s *stream) more() bool {
	for s.p == s.end {
		if s.err != nil {
			return false
		}
		n, err := s.r.Read(s.buf)
		s.p, s.end, s.err = 0, n, err
		s.read += int64(n)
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

// gatherShared is the record size up to which the slot of a decoder covers a stream's window, in
// bytes.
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
		if s.end == len(s.buf) && !s.grow() { // grow with the data, not with the length that the record claims
			s.err = errStartAgain
			return false
		}
		var read int
		read, s.err = s.r.Read(s.buf[s.end:])
		s.end += read
		s.read += int64(read)
	}
	return true
}

// grow doubles the window, if the budget allows it.
func (s *stream) grow() bool {
	size := 2 * len(s.buf)
	if size <= cap(s.buf) {
		s.buf = s.buf[:size]
		return true
	}
	if size > gatherShared && !s.d.extend(int64(size)) {
		return false
	}
	s.buf = append(make([]byte, 0, size), s.buf...)[:size]
	return true
}
