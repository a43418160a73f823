package record

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"

	"chronik/internal/base/kafka"
)

// gzipReader decodes consecutive gzip members. Like Java's GZIPInputStream it ends at the first
// bytes that do not start another member, and leaves them in src.
type gzipReader struct {
	src *bytes.Reader
	z   gzip.Reader
}

func (g *gzipReader) reset(src *bytes.Reader) error {
	g.src = src
	return g.member()
}

func (g *gzipReader) member() error {
	err := g.z.Reset(g.src)
	g.z.Multistream(false)
	return err
}

func (g *gzipReader) Read(p []byte) (int, error) {
	n, err := g.z.Read(p)
	if err != io.EOF {
		return n, err
	}
	left := int64(g.src.Len())
	if left == 0 {
		return n, err
	}
	if g.member() != nil {
		_, _ = g.src.Seek(-left, io.SeekEnd)
		return n, io.EOF
	}
	return n, nil
}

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

var errSnappy = errors.New("malformed snappy framing")

// snappyReader decodes snappy, with xerial framing or as one raw block.
type snappyReader struct {
	src    *bytes.Reader
	first  bool
	framed bool
	in     []byte
	out    []byte // decoded bytes that have not been read yet
	buf    []byte
	limit  int64 // size limit of a decoded block, in bytes
}

func (s *snappyReader) reset(src *bytes.Reader) {
	s.src, s.first, s.framed, s.out = src, true, false, nil
	if cap(s.buf) > 1<<20 { // do not keep the buffer of a large raw block
		s.buf = nil
	}
	if cap(s.in) > 1<<20 {
		s.in = nil
	}
}

func (s *snappyReader) Read(p []byte) (int, error) {
	for len(s.out) == 0 {
		if err := s.next(); err != nil {
			return 0, err
		}
	}
	n := copy(p, s.out)
	s.out = s.out[n:]
	return n, nil
}

// next decodes the next chunk, or the only raw block.
func (s *snappyReader) next() error {
	if s.first {
		s.first = false
		var head [xerialHeaderSize]byte
		n, _ := io.ReadFull(s.src, head[:])
		s.framed = n == xerialHeaderSize && bytes.Equal(head[:len(xerialMagic)], xerialMagic)
		if !s.framed {
			if _, err := s.src.Seek(int64(-n), io.SeekCurrent); err != nil {
				return err
			}
			if s.src.Len() == 0 {
				return io.EOF
			}
			return s.block(s.src.Len())
		}
	}
	// Like the xerial library, ignore trailing bytes that are too few for a length.
	if s.src.Len() < 4 || !s.framed {
		return io.EOF
	}
	var size [4]byte
	if _, err := io.ReadFull(s.src, size[:]); err != nil {
		return errSnappy
	}
	n := int64(int32(binary.BigEndian.Uint32(size[:])))
	if n <= 0 || n > int64(s.src.Len()) {
		return errSnappy
	}
	return s.block(int(n))
}

func (s *snappyReader) block(n int) error {
	if cap(s.in) < n {
		s.in = make([]byte, n)
	}
	s.in = s.in[:n]
	if _, err := io.ReadFull(s.src, s.in); err != nil {
		return errSnappy
	}
	size, err := snappy.DecodedLen(s.in)
	if err != nil {
		return err
	}
	if size > n*snappyMaxRatio+64 {
		return errSnappy // an impossible size: do not allocate it
	}
	if int64(size) > s.limit {
		return errTooMuchOutput
	}
	if cap(s.buf) < size {
		s.buf = make([]byte, size)
	}
	s.out, err = snappy.Decode(s.buf[:size], s.in)
	return err
}

const (
	lz4Magic      = 0x184d2204
	lz4HeaderSize = 7 // bytes, without the optional content size
	lz4Stored     = 1 << 31
)

var (
	errLZ4Frame  = errors.New("malformed lz4 frame")
	errLZ4Linked = errors.New("lz4 frame has linked blocks, which Kafka's Java clients cannot read; " +
		"compress with independent blocks (in Python: lz4.frame.compress(data, block_linked=False))")
)

// lz4Frame returns the size of the frame at the start of data, in bytes. It accepts only the subset
// of the format that Kafka's Java clients read, in a single frame.
func lz4Frame(data []byte) (int, error) {
	if len(data) < lz4HeaderSize || binary.LittleEndian.Uint32(data) != lz4Magic {
		return 0, errLZ4Frame
	}
	flags, sizes := data[4], data[5]
	blockSize := uint32(1) << (8 + 2*(sizes>>4&7))
	switch {
	case flags>>6 != 1 || flags&3 != 0 || sizes&0x8f != 0 || blockSize < 64<<10:
		return 0, fmt.Errorf("%w: Kafka's clients do not support the flags %02x %02x", errLZ4Frame, flags, sizes)
	case flags&0x20 == 0:
		return 0, errLZ4Linked
	}
	p := lz4HeaderSize
	if flags&0x08 != 0 { // the header includes the content size
		p += 8
	}
	checksum := 0
	if flags&0x10 != 0 {
		checksum = 4
	}
	for {
		if p+4 > len(data) {
			return 0, errLZ4Frame
		}
		size := binary.LittleEndian.Uint32(data[p:]) &^ lz4Stored
		p += 4
		if size == 0 {
			break
		}
		if size > blockSize || int(size)+checksum > len(data)-p {
			return 0, errLZ4Frame
		}
		p += int(size) + checksum
	}
	if flags&0x04 != 0 { // the frame ends with a content checksum
		p += 4
	}
	if p > len(data) {
		return 0, errLZ4Frame
	}
	return p, nil
}

// A zstd frame states how much history its decoder must keep (its window), and the decoder
// allocates that before it reads any content. At their highest levels Kafka's clients state up to
// 128 MiB, however small the batch, and rarely need that much. If the node believed them, 100
// producers with batches of 1 KiB would take 12.5 GiB.
//
// So a frame first gets a window of zstdWindow, or of zstdWindowRatio times its size. Only if that
// is too small does it get the full window, and only one frame at a time does.
const (
	zstdWindow      = 8 << 20
	zstdWindowMax   = 128 << 20
	zstdWindowRatio = 16

	// zstdRatioMax is the highest compression ratio of zstd: a block of 128 KiB in 4 bytes.
	zstdRatioMax = 32 << 10

	zstdMagic = 0xfd2fb528
)

// openZstd returns a decoder of src, with a window of wide bytes unless that is 0.
func (c *Codecs) openZstd(src *bytes.Reader, wide uint64) (reader, error) {
	var head [14]byte
	n, _ := src.ReadAt(head[:], 0)
	window, patchable := zstdWindowOf(head[:n])
	widest := cmp.Or(uint64(c.batchMax), zstdWindowMax)
	earned := min(max(zstdWindow, zstdWindowRatio*uint64(src.Len())), widest)
	narrow := false
	switch {
	case wide > 0:
		return c.openWideZstd(src, wide, window, patchable)
	case window <= zstdWindow:
	case window <= earned:
		z, err := newZstd(earned)
		if err != nil {
			return reader{}, err
		}
		return reader{Reader: z, put: z.Close}, z.Reset(src)
	case patchable:
		src, narrow = withZstdWindow(src, zstdWindow), zstdRatioMax*src.Len() > zstdWindow
	case window > min(zstdWindowMax, zstdRatioMax*uint64(src.Len())):
		return reader{}, kafka.ErrMessageTooLarge.With("zstd frame of %d bytes claims a content of %d bytes", src.Len(), window)
	default:
		return c.openWideZstd(src, widest, window, patchable)
	}
	z, ok := c.zstd.Get().(*zstd.Decoder)
	if !ok {
		var err error
		if z, err = newZstd(zstdWindow); err != nil {
			return reader{}, err
		}
	}
	if err := z.Reset(src); err != nil {
		return reader{}, err
	}
	return reader{Reader: z, put: func() { _ = z.Reset(nil); c.zstd.Put(z) }, narrow: narrow}, nil
}

// withZstdWindow returns a copy of a zstd frame with its header patched to state the given window
// size. The frame must be patchable (see zstdWindowOf), and window must be a power of two.
func withZstdWindow(src *bytes.Reader, window uint64) *bytes.Reader {
	frame := make([]byte, src.Len())
	_, _ = src.ReadAt(frame, 0) // cannot fail: src is unread and has len(frame) bytes
	frame[5] = byte(bits.TrailingZeros64(window)-10) << 3
	return bytes.NewReader(frame)
}

// openWideZstd returns a decoder with a large window, after waiting until no other frame is decoded
// with one. stated and patchable are the results of zstdWindowOf.
func (c *Codecs) openWideZstd(src *bytes.Reader, window, stated uint64, patchable bool) (reader, error) {
	narrow := window < zstdWindowMax && stated > window
	if narrow {
		if !patchable { // such a frame's window is its content size, which cannot be changed
			return reader{}, errTooMuchOutput
		}
		src = withZstdWindow(src, window)
	}
	c.wide.Lock()
	z, err := newZstd(window)
	if err == nil {
		err = z.Reset(src)
	}
	if err != nil {
		c.wide.Unlock()
		return reader{}, err
	}
	return reader{Reader: z, put: func() { z.Close(); c.wide.Unlock() }, narrow: narrow}, nil
}

// newZstd returns a decoder without goroutines.
func newZstd(window uint64) (*zstd.Decoder, error) {
	return zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(window))
}

// zstdWindowOf returns the window size that a frame's header states (RFC 8878, 3.1.1.1); 0 if there
// is no frame. patchable reports whether the size is stored in a byte of its own, which can be
// overwritten.
func zstdWindowOf(h []byte) (window uint64, patchable bool) {
	if len(h) < 14 || binary.LittleEndian.Uint32(h) != zstdMagic {
		return 0, false
	}
	flags := h[4]
	if flags&0x20 == 0 {
		base := uint64(1) << (10 + h[5]>>3)
		return base + base/8*uint64(h[5]&7), true
	}
	at := 5 + [4]int{0, 1, 2, 4}[flags&3]
	switch flags >> 6 {
	case 0:
		return uint64(h[at]), false
	case 1:
		return uint64(binary.LittleEndian.Uint16(h[at:])) + 256, false
	case 2:
		return uint64(binary.LittleEndian.Uint32(h[at:])), false
	}
	if at+8 > len(h) {
		return 1 << 63, false
	}
	return binary.LittleEndian.Uint64(h[at:]), false
}
