package record

import (
	"bytes"
	"encoding/binary"

	"github.com/klauspost/compress/zstd"

	"chronik/internal/base/kafka"
)

// A zstd frame states how much history its decoder must keep, and the decoder allocates that before
// it reads any content. At their highest levels Kafka's clients state up to 128 MiB, however small
// the batch, and rarely need that much. So a frame gets zstdWindow, or zstdWindowRatio times its
// size. A frame gets the full window only if it cannot be decoded with the smaller one, one frame
// at a time.
const (
	zstdWindow      = 8 << 20
	zstdWindowMax   = 128 << 20
	zstdWindowRatio = 16

	// zstdRatioMax is the highest compression ratio of zstd: a block of 128 KiB in 4 bytes.
	zstdRatioMax = 32 << 10

	zstdMagic     = 0xfd2fb528
	zstdSmallCode = (23 - 10) << 3 // the window descriptor of 8 MiB
)

// openZstd returns a decoder of src, with the full window if wide is set.
func (c *Codecs) openZstd(src *bytes.Reader, wide bool) (reader, error) {
	var head [14]byte
	n, _ := src.ReadAt(head[:], 0)
	window, patchable := zstdWindowOf(head[:n])
	earned := min(max(zstdWindow, zstdWindowRatio*uint64(src.Len())), zstdWindowMax)
	narrow := false
	switch {
	case wide:
		return c.openWideZstd(src)
	case window <= zstdWindow:
	case window <= earned:
		z, err := newZstd(earned)
		if err != nil {
			return reader{}, err
		}
		return reader{Reader: z, put: z.Close}, z.Reset(src)
	case patchable:
		small := make([]byte, src.Len())
		if _, err := src.ReadAt(small, 0); err != nil {
			return reader{}, err
		}
		small[5] = zstdSmallCode
		src, narrow = bytes.NewReader(small), zstdRatioMax*src.Len() > zstdWindow
	case window > min(zstdWindowMax, zstdRatioMax*uint64(src.Len())):
		return reader{}, kafka.ErrMessageTooLarge.With("zstd frame of %d bytes claims a content of %d bytes", src.Len(), window)
	default:
		return c.openWideZstd(src)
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

// openWideZstd waits until no other frame is decoded with the full window.
func (c *Codecs) openWideZstd(src *bytes.Reader) (reader, error) {
	c.wide.Lock()
	z, err := newZstd(zstdWindowMax)
	if err == nil {
		err = z.Reset(src)
	}
	if err != nil {
		c.wide.Unlock()
		return reader{}, err
	}
	return reader{Reader: z, put: func() { z.Close(); c.wide.Unlock() }}, nil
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
