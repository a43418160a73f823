package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"

	"github.com/golang/snappy"
	"github.com/klauspost/compress/s2"
)

// Java's producers use the framing of the xerial library: a 16-byte header, then chunks, each a
// 4-byte big-endian length and a raw snappy block. Others send one raw block. The decoder of
// klauspost/compress/snappy/xerial needs the whole output in memory, so it cannot replace
// snappyReader.
var xerialMagic = []byte{0x82, 'S', 'N', 'A', 'P', 'P', 'Y', 0}

const (
	xerialHeaderSize = 16
	// snappyMaxRatio bounds the compression ratio of a raw block: a copy of 64 bytes takes three.
	snappyMaxRatio = 22
)

var (
	errSnappy = errors.New("malformed snappy framing")
	errS2     = errors.New("the block uses S2, an extension of snappy that Kafka's Java clients and librdkafka cannot read; " +
		"compress with plain snappy (in Go: s2.EncodeSnappy instead of s2.Encode)")
)

// snappyReader decodes snappy, with xerial framing or as one raw block.
type snappyReader struct {
	d      *decoding
	framed bool
	rest   []byte // the input that has not been decoded yet
	out    unread
	buf    []byte
}

func (c *Codecs) openSnappy(d *decoding) error {
	s, ok := c.snappy.Get().(*snappyReader)
	if !ok {
		s = new(snappyReader)
	}
	s.d, s.rest = d, d.data
	d.r, d.put = s, func() {
		if *s = (snappyReader{buf: s.buf}); cap(s.buf) > 1<<20 { // do not keep the buffer of a large raw block
			s.buf = nil
		}
		c.snappy.Put(s)
	}
	if s.framed = len(d.data) >= xerialHeaderSize && bytes.HasPrefix(d.data, xerialMagic); s.framed {
		s.rest = d.data[xerialHeaderSize:]
	}
	return nil
}

func (s *snappyReader) Read(p []byte) (int, error) { return s.out.read(p, s.next) }

// next decodes the next chunk, or the only raw block.
func (s *snappyReader) next() error {
	block := s.rest
	switch {
	case len(block) == 0:
		return io.EOF
	case !s.framed:
		s.rest = nil
		return s.decode(block)
	case len(block) < 4: // like the xerial library, ignore bytes that are too few for a length
		s.d.trailing = len(block)
		return io.EOF
	}
	n := int(int32(binary.BigEndian.Uint32(block)))
	if block = block[4:]; n <= 0 || n > len(block) {
		return errSnappy
	}
	s.rest = block[n:]
	return s.decode(block[:n])
}

func (s *snappyReader) decode(block []byte) error {
	size, err := s2.DecodedLen(block)
	switch {
	case err != nil:
		return err
	case size > len(block)*snappyMaxRatio+64:
		return errSnappy // an impossible size: do not allocate it
	case int64(size) > s.d.limit:
		return errTooMuchOutput
	}
	if cap(s.buf) < size {
		if size > slotBytes && !s.d.extend(int64(size)) {
			return errStartAgain
		}
		s.buf = make([]byte, size)
	}
	if s.d.strict { // s2.Decode accepts extensions, and that library's strict decoder is slow
		if s.out, err = snappy.Decode(s.buf[:size], block); err == nil {
			return nil
		}
	}
	if s.out, err = s2.Decode(s.buf[:size], block); err == nil && s.d.strict {
		s.out = nil
		return errS2
	}
	return err
}
