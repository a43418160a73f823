package record

import (
	"io"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"chronik/internal/base/kafka"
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

// Codecs pools decoders and encoders, and limits their memory. A node shares one from [NewCodecs].
// The zero value has no limits. It is safe for concurrent use, and needs no closing. Codecs is not
// a global because a zstd decoder has a channel, which simulated nodes must not share.
type Codecs struct {
	gzip, lz4, zstd, snappy  sync.Pool // *gzipReader, *lz4Reader, *zstd.Decoder, *snappyReader
	gzipOut, lz4Out, zstdOut sync.Pool // *gzipWriter, *lz4.Writer, *zstdEncoder
	walk, small              sync.Pool // *stream, *[]byte
	budget
}

// Level is a codec's compression level, with Kafka's numbers; 0 is the default.
type Level int32

// Compress appends the compressed src to dst, in the framing that Kafka's clients read: lz4 frames,
// xerial snappy.
func (c *Codecs) Compress(dst []byte, codec Codec, src []byte) ([]byte, error) {
	return c.compress(dst, codec, 0, src, math.MaxInt)
}

// zstdBestBytes is the memory of the tables of zstd.SpeedBestCompression.
const zstdBestBytes = 36 << 20

// compress waits for the memory of an encoder. It may stop with errTooMuchOutput once dst exceeds
// limit bytes: what one codec shrinks to a thousandth, another may not shrink at all.
func (c *Codecs) compress(dst []byte, codec Codec, level Level, src []byte, limit int) ([]byte, error) {
	if codec == None {
		return append(dst, src...), nil
	}
	t := turn{budget: &c.budget, large: len(src) > slotBytes, extra: int64(min(len(src), limit))}
	if codec == Zstd && zstdLevel(level) == zstd.SpeedBestCompression {
		t.large, t.extra = true, t.extra+zstdBestBytes
	}
	t.begin()
	defer t.end()
	out := &limitedBuffer{data: dst, limit: limit}
	var err error
	switch codec {
	case Gzip:
		err = c.compressGzip(out, level, src)
	case Snappy:
		err = compressSnappy(out, src)
	case LZ4:
		err = c.compressLZ4(out, level, src)
	case Zstd:
		err = c.compressZstd(out, level, src)
	default:
		err = kafka.ErrUnsupportedCompressionType.With("unknown compression codec %d", codec)
	}
	if err != nil {
		return dst, err
	}
	return out.data, nil
}

// limitedBuffer refuses writes once it exceeds its limit.
type limitedBuffer struct {
	data  []byte
	limit int
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if len(b.data) > b.limit {
		return 0, errTooMuchOutput
	}
	b.data = append(b.data, p...)
	return len(p), nil
}

func (c *Codecs) compressGzip(out io.Writer, level Level, src []byte) error {
	z, ok := c.gzipOut.Get().(*gzipWriter)
	if !ok || z.level != level {
		w, err := gzip.NewWriterLevel(nil, gzipLevel(level))
		if err != nil {
			return err
		}
		z = &gzipWriter{w, level}
	}
	z.Reset(out)
	if _, err := z.Write(src); err != nil {
		return err
	}
	if err := z.Close(); err != nil {
		return err
	}
	c.gzipOut.Put(z)
	return nil
}

func compressSnappy(out *limitedBuffer, src []byte) error {
	framed := xerial.EncodeBetter(out.data[len(out.data):], nil) // the header
	for part := range slices.Chunk(src, 1<<20) {
		if len(framed) > out.limit {
			return errTooMuchOutput
		}
		framed = xerial.EncodeBetter(framed, part)
	}
	_, err := out.Write(framed)
	return err
}

func (c *Codecs) compressLZ4(out io.Writer, level Level, src []byte) error {
	l, ok := c.lz4Out.Get().(*lz4.Writer)
	if !ok {
		l = lz4.NewWriter(nil)
	}
	l.Reset(out)
	if err := l.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ConcurrencyOption(1), lz4.CompressionLevelOption(lz4Level(level))); err != nil {
		return err
	}
	if _, err := l.Write(src); err != nil {
		return err
	}
	if err := l.Close(); err != nil {
		return err
	}
	c.lz4Out.Put(l)
	return nil
}

// compressZstd ignores the limit, because zstd finds the repetitions that the other codecs find.
func (c *Codecs) compressZstd(out *limitedBuffer, level Level, src []byte) error {
	z, ok := c.zstdOut.Get().(*zstdEncoder)
	if !ok || z.level != level {
		e, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithEncoderLevel(zstdLevel(level)))
		if err != nil {
			return err
		}
		z = &zstdEncoder{e, level}
	}
	out.data = z.EncodeAll(src, out.data)
	c.zstdOut.Put(z)
	return nil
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
