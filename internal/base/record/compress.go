package record

import (
	"bytes"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"chronik/internal/base/kafka"
)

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

func zstdLevel(l Level) zstd.EncoderLevel {
	if l == 0 {
		return zstd.SpeedDefault
	}
	return zstd.EncoderLevelFromZstd(int(l))
}
