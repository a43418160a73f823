package record

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
)

// Codec is the compression type of a batch, as in its attributes.
type Codec uint8

const (
	None Codec = iota
	Gzip
	Snappy
	LZ4
	Zstd
)

var codecNames = [...]string{"none", "gzip", "snappy", "lz4", "zstd"}

func (c Codec) String() string {
	if int(c) < len(codecNames) {
		return codecNames[c]
	}
	return "unknown"
}

// Known reports whether the codec exists.
func (c Codec) Known() bool { return int(c) < len(codecNames) }

// ParseCodec parses a compression.type. "uncompressed" is the same as "none".
func ParseCodec(name string) (Codec, error) {
	if name == "uncompressed" {
		return None, nil
	}
	for i, n := range codecNames {
		if n == name {
			return Codec(i), nil
		}
	}
	return None, kafka.ErrUnsupportedCompressionType.With("unknown compression type %q; want one of %s", name, strings.Join(codecNames[:], ", "))
}

// Codecs pools decoders and encoders. The zero value is ready to use, safe for concurrent use, and
// needs no closing. Codecs is not a global because a zstd decoder has a channel, which simulated
// nodes must not share.
type Codecs struct {
	gzip, lz4, zstd, snappy, walk sync.Pool  // *gzipReader, *lz4.Reader, *zstd.Decoder, *snappyReader, *stream
	gzipOut, lz4Out, zstdOut      sync.Pool  // *gzipWriter, *lz4.Writer, *zstdEncoder
	wide                          sync.Mutex // locked while a zstd frame is decoded with the largest window
	large                         sync.Mutex // held by the one stream that holds a record larger than gatherShared
	fitting
}

// errTooMuchOutput stops a decompression bomb.
var errTooMuchOutput = errors.New("decompressed records exceed the limit")

// reader is a decoder taken from a pool.
type reader struct {
	io.Reader
	put    func()
	narrow bool // the decoder got a smaller window than the input asks for
}

// needsMemory reports whether input that failed to decode might succeed if the decoder got all the
// memory that the input asks for.
func (r reader) needsMemory(err error) bool {
	return r.narrow || errors.Is(err, zstd.ErrWindowSizeExceeded) // a later frame may ask for a larger window than the first
}

// open returns a decoder of src, which the caller must put back. window is one of
// Codecs.windows, and open may block until that memory is available. limit is the size of the
// output at which the caller gives up.
func (c *Codecs) open(codec Codec, src *bytes.Reader, window uint64, limit int64) (reader, error) {
	switch codec {
	case None:
		return reader{Reader: src, put: func() {}}, nil
	case Gzip:
		z, ok := c.gzip.Get().(*gzipReader)
		if !ok {
			z = new(gzipReader)
		}
		if err := z.reset(src); err != nil {
			return reader{}, err
		}
		return reader{Reader: z, put: func() { z.src = nil; c.gzip.Put(z) }}, nil
	case Snappy:
		s, ok := c.snappy.Get().(*snappyReader)
		if !ok {
			s = new(snappyReader)
		}
		s.reset(src)
		s.limit = limit
		return reader{Reader: s, put: func() { s.reset(nil); c.snappy.Put(s) }}, nil
	case LZ4:
		l, ok := c.lz4.Get().(*lz4.Reader)
		if !ok {
			l = lz4.NewReader(nil)
		}
		l.Reset(src)
		return reader{Reader: l, put: func() { l.Reset(nil); c.lz4.Put(l) }}, nil
	case Zstd:
		return c.openZstd(src, window)
	}
	return reader{}, kafka.ErrUnsupportedCompressionType.With("unknown compression codec %d", codec)
}

// Decompress appends the decompressed src to dst. Errors: UNSUPPORTED_COMPRESSION_TYPE,
// MESSAGE_TOO_LARGE for more than limit bytes, INVALID_RECORD for input that cannot be decoded.
func (c *Codecs) Decompress(dst []byte, codec Codec, src []byte, limit int64) ([]byte, error) {
	c.decoders.take()
	defer c.decoders.release()
	windows, n := c.windows(limit)
	out, again, err := c.decompress(dst, codec, src, limit, windows[0])
	for i := 1; again && i < n; i++ {
		out, again, err = c.decompress(dst, codec, src, limit, windows[i])
	}
	if err != nil {
		return out, decodeError(codec, err, limit)
	}
	return out, nil
}

func (c *Codecs) decompress(dst []byte, codec Codec, src []byte, limit int64, window uint64) (out []byte, again bool, err error) {
	r, err := c.open(codec, bytes.NewReader(src), window, limit)
	if err != nil {
		return dst, err == errTooMuchOutput, err
	}
	defer r.put()
	start := len(dst)
	for {
		if len(dst) == cap(dst) {
			size := max(2*cap(dst), len(dst)+2*len(src), 512)
			if int64(size-start) > limit {
				size = start + int(limit) + 1
			}
			grown := make([]byte, len(dst), size)
			copy(grown, dst)
			dst = grown
		}
		room := dst[len(dst):cap(dst)]
		if left := limit - int64(len(dst)-start); int64(len(room)) > left+1 {
			room = room[:left+1] // one byte more than allowed, to detect an excess
		}
		n, err := r.Read(room)
		dst = dst[:len(dst)+n]
		if int64(len(dst)-start) > limit {
			return dst[:start], false, errTooMuchOutput
		}
		if err == io.EOF {
			return dst, false, nil
		}
		if err != nil {
			return dst[:start], r.needsMemory(err), err
		}
	}
}

// decodeError converts a decoder's error to one with a Kafka error code.
func decodeError(codec Codec, err error, limit int64) error {
	switch {
	case errors.As(err, new(*kafka.Error)):
		return err
	case errors.Is(err, errTooMuchOutput):
		return kafka.ErrMessageTooLarge.With("%s-compressed records exceed %d bytes when decompressed", codec, limit)
	}
	return kafka.ErrInvalidRecord.With("cannot decompress %s records: %s", codec, fmt.Sprint(err))
}

// fitting holds the limits of Codecs on a node with little memory. The zero value sets no limits.
type fitting struct {
	// batchMax limits the batches of clients, as stored and decompressed, in bytes: replication,
	// compaction and all readers of records hold whole batches. It is a power of two. Batches that
	// are already stored can have any size.
	batchMax int64
	// A decoder or an encoder takes megabytes, and each connection may need one.
	decoders, recompressors slots
}

// NewCodecs returns Codecs for a node with a memory limit.
func NewCodecs(limit memory.Limit) *Codecs {
	if !limit.Small() {
		return new(Codecs)
	}
	return &Codecs{fitting: fitting{
		batchMax: 1 << (bits.Len64(uint64(limit.Scale(zstdWindowMax))) - 1),
		decoders: make(slots, limit.Count(16, 1)), recompressors: make(slots, limit.Count(8, 1)),
	}}
}

// errNoMemory returns the error for a batch larger than batchMax.
func (c *Codecs) errNoMemory(what string) error {
	return kafka.ErrMessageTooLarge.With("%s exceeds the %d MiB that the node's memory limit allows; send smaller batches, or give the node more memory",
		what, c.batchMax>>20)
}

// windows returns the zstd window sizes to try, in order, for decoding up to limit bytes. The
// caller tries the next one if a window was too small. 0 stands for the default, which depends on
// the size of the input; see zstdWindow.
func (c *Codecs) windows(limit int64) (windows [3]uint64, n int) {
	switch {
	case c.batchMax == 0:
		return [3]uint64{0, zstdWindowMax}, 2
	case limit <= c.batchMax: // a window as large as the output is always enough
		return [3]uint64{0, uint64(c.batchMax)}, 2
	}
	return [3]uint64{0, uint64(c.batchMax), zstdWindowMax}, 3
}

// slots is a semaphore; nil admits everyone.
type slots chan struct{}

func (s slots) take() {
	if s != nil {
		s <- struct{}{}
	}
}

func (s slots) release() {
	if s != nil {
		<-s
	}
}

// Level is a codec's compression level, with Kafka's numbers; 0 is the default.
type Level int32

// Compress appends the compressed src to dst, in the framing that Kafka's clients read: lz4 frames,
// xerial snappy.
func (c *Codecs) Compress(dst []byte, codec Codec, src []byte) ([]byte, error) {
	return c.compress(dst, codec, 0, src)
}

func (c *Codecs) compress(dst []byte, codec Codec, level Level, src []byte) ([]byte, error) {
	switch codec {
	case None:
		return append(dst, src...), nil
	case Gzip:
		out := bytes.NewBuffer(dst)
		z, ok := c.gzipOut.Get().(*gzipWriter)
		if !ok || z.level != level {
			w, err := gzip.NewWriterLevel(nil, gzipLevel(level))
			if err != nil {
				return dst, err
			}
			z = &gzipWriter{w, level}
		}
		z.Reset(out)
		if _, err := z.Write(src); err != nil {
			return dst, err
		}
		if err := z.Close(); err != nil {
			return dst, err
		}
		c.gzipOut.Put(z)
		return out.Bytes(), nil
	case Snappy:
		return append(dst, xerial.EncodeBetter(dst[len(dst):], src)...), nil
	case LZ4:
		out := bytes.NewBuffer(dst)
		l, ok := c.lz4Out.Get().(*lz4.Writer)
		if !ok {
			l = lz4.NewWriter(nil)
		}
		l.Reset(out)
		if err := l.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ConcurrencyOption(1), lz4.CompressionLevelOption(lz4Level(level))); err != nil {
			return dst, err
		}
		if _, err := l.Write(src); err != nil {
			return dst, err
		}
		if err := l.Close(); err != nil {
			return dst, err
		}
		c.lz4Out.Put(l)
		return out.Bytes(), nil
	case Zstd:
		z, ok := c.zstdOut.Get().(*zstdEncoder)
		if !ok || z.level != level {
			e, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithEncoderLevel(zstdLevel(level)))
			if err != nil {
				return dst, err
			}
			z = &zstdEncoder{e, level}
		}
		dst = z.EncodeAll(src, dst)
		c.zstdOut.Put(z)
		return dst, nil
	}
	return dst, kafka.ErrUnsupportedCompressionType.With("unknown compression codec %d", codec)
}

// Encoders have a fixed level. An encoder from the pool is reused if its level matches.
type (
	gzipWriter struct {
		*gzip.Writer
		level Level
	}
	zstdEncoder struct {
		*zstd.Encoder
		level Level
	}
)

func gzipLevel(l Level) int {
	if l == 0 {
		return gzip.DefaultCompression
	}
	return int(l)
}

// lz4Level returns the level of the lz4 package. Kafka's default, 9, is the fast compressor; all
// other numbers select slower compressors.
func lz4Level(l Level) lz4.CompressionLevel {
	if l == 0 || l == 9 {
		return lz4.Fast
	}
	levels := []lz4.CompressionLevel{lz4.Level1, lz4.Level2, lz4.Level3, lz4.Level4, lz4.Level5, lz4.Level6, lz4.Level7, lz4.Level8, lz4.Level9}
	return levels[min(max(int(l), 1), len(levels))-1]
}

// zstdLevel returns the level of the zstd package. It never selects SpeedUltraCompression, which is
// up to 40 times as slow as the level below, while the connection's requests wait.
func zstdLevel(l Level) zstd.EncoderLevel {
	if l == 0 {
		return zstd.SpeedDefault
	}
	return min(zstd.EncoderLevelFromZstd(int(l)), zstd.SpeedBestCompression)
}
