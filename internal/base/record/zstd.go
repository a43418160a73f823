package record

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math/bits"

	"github.com/klauspost/compress/zstd"

	"chronik/internal/base/kafka"
)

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

// withZstdWindow returns a copy of a patchable frame whose header states the given window. window
// must be a power of two.
func withZstdWindow(src *bytes.Reader, window uint64) *bytes.Reader {
	frame := make([]byte, src.Len())
	_, _ = src.ReadAt(frame, 0) // src is unread, and has these bytes
	frame[5] = byte(bits.TrailingZeros64(window)-10) << 3
	return bytes.NewReader(frame)
}

// openWideZstd waits until no other frame is decoded with a wide window. stated and patchable are
// the results of zstdWindowOf.
func (c *Codecs) openWideZstd(src *bytes.Reader, window, stated uint64, patchable bool) (reader, error) {
	narrow := window < zstdWindowMax && stated > window
	if narrow {
		if !patchable { // the window is the size of the content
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

// zstdWindowOf returns the window size that a frame states (RFC 8878, 3.1.1.1), 0 if there is no
// frame, and whether the size has a byte of its own, which can be patched.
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
