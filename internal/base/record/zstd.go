package record

import (
	"bytes"
	"errors"
	"fmt"
	"math/bits"

	"github.com/klauspost/compress/zstd"
)

// A zstd frame states how much history its decoder must keep (its window), and the decoder
// allocates that before it reads any content. At their highest levels Kafka's clients state up to
// 128 MiB, however small the batch, and rarely need that much. If the node believed them, batches
// of 1 KiB would be decoded one at a time.
//
// So a frame first gets a window of at most zstdWindow. Only if decoding fails beyond that size
// does it get a wider one.
const (
	zstdWindow = slotBytes
	// zstdWindowMax is the widest window that libzstd's streaming decoder accepts by default.
	zstdWindowMax = 128 << 20
	zstdBlockMax  = 128 << 10
	// zstdRatioMax is the highest compression ratio of zstd: a full block in 4 bytes.
	zstdRatioMax = zstdBlockMax / 4

	zstdWindowAt = 5 // the position of the window's size in a frame that is not a single segment
)

var errZstdBlock = errors.New("a block is larger than its frame's window or content")

func (c *Codecs) openZstd(d *decoding) error {
	window, err := d.fitZstd()
	if err != nil {
		return err
	}
	if window > zstdWindow && !d.extend(int64(window)) {
		return errStartAgain
	}
	var z *zstd.Decoder
	if window <= zstdWindow {
		z, _ = c.zstd.Get().(*zstd.Decoder)
	}
	if z == nil { // a concurrency of 1 starts no goroutines
		z, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(max(window, zstdWindow)))
		if err != nil {
			return err
		}
	}
	d.r, d.put = z, z.Close
	if window <= zstdWindow {
		d.put = func() { _ = z.Reset(nil); c.zstd.Put(z) }
	}
	return z.Reset(&d.src)
}

// fitZstd returns the widest window of the frames in d.src, after it has narrowed them to d.window
// in a copy of the input. It leaves malformed input to the decoder, unless d is strict.
func (d *decoding) fitZstd() (widest uint64, err error) {
	data := d.data
	for at := 0; at < len(data); {
		f, err := readZstdFrame(data[at:])
		switch {
		case d.strict && f.window > zstdWindowMax:
			return 0, fmt.Errorf("the frame has a window of %d bytes, but Kafka's Java clients read at most 128 MiB; "+
				"compress with a window log of at most 27", f.window)
		case d.strict && err != nil:
			return 0, err
		case d.strict && f.largestBlock > f.window:
			return 0, errZstdBlock
		case f.single && f.window > zstdRatioMax*uint64(len(data)):
			return 0, fmt.Errorf("a frame of %d bytes claims a content of %d bytes", len(data), f.window)
		case f.single && f.window > uint64(d.limit):
			return 0, errTooMuchOutput
		case !f.single && f.window > d.window:
			if !d.narrow {
				data, d.narrow = bytes.Clone(data), true
				d.src.Reset(data)
			}
			data[at+zstdWindowAt] = byte(bits.TrailingZeros64(d.window)-10) << 3
			f.window = d.window
		}
		if widest = max(widest, f.window); err != nil {
			break
		}
		at += f.size
	}
	return widest, nil
}

// widen reports whether an attempt may have failed because its window was too narrow, and then
// chooses the next one. A window as large as the output up to the failed block is always enough.
func (d *decoding) widen() bool {
	enough := uint64(d.size) + zstdBlockMax
	if !d.narrow || d.err == errTooMuchOutput || enough <= d.window || d.window == zstdWindowMax {
		return false
	}
	d.window = min(uint64(1)<<bits.Len64(enough-1), zstdWindowMax)
	return true
}

// zstdFrame describes a frame (RFC 8878, section 3.1). Sizes are in bytes.
type zstdFrame struct {
	size         int
	window       uint64 // 0 for a skippable frame
	single       bool   // the window is the size of the content, and cannot be narrowed
	largestBlock uint64 // as the header of a block states it
}

var errZstdEnd = errors.New("the input ends inside a frame")

// readZstdFrame reads the headers of the frame at the start of data, and of its blocks. After an
// error, f has what was read so far.
func readZstdFrame(data []byte) (f zstdFrame, err error) {
	var h zstd.Header
	if err := h.Decode(data); err != nil {
		return f, err
	}
	f.window, f.single = h.WindowSize, h.SingleSegment
	if f.single {
		f.window = h.FrameContentSize
	}
	end := int64(h.HeaderSize) + int64(h.SkippableSize)
	for last := h.Skippable; !last; {
		if end+3 > int64(len(data)) {
			return f, errZstdEnd
		}
		header := int64(data[end]) | int64(data[end+1])<<8 | int64(data[end+2])<<16
		size := header >> 3
		f.largestBlock = max(f.largestBlock, uint64(size))
		if repeated := header>>1&3 == 1; repeated { // the block is one byte, and size is its count
			size = 1
		}
		last = header&1 == 1
		end += 3 + size
	}
	if h.HasCheckSum {
		end += 4
	}
	if end > int64(len(data)) {
		return f, errZstdEnd
	}
	f.size = int(end)
	return f, nil
}
