package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"chronik/internal/base/kafka"
)

// batchAround returns a batch of n records with the given compressed form.
func batchAround(codec Codec, n int, plain func(records []byte) []byte) Batch {
	b := NewBuilder()
	for i := range n {
		b.Add(1000, nil, bytes.Repeat([]byte{byte(i)}, 100))
	}
	b2 := Batch(b.Build())
	out := Batch(append(bytes.Clone(b2[:HeaderSize]), plain(b2.Records())...))
	out[offAttributes+1] |= byte(codec)
	out.setLength()
	out.renewCRC()
	return out
}

func compressed(t *testing.T, codec Codec, src []byte) []byte {
	t.Helper()
	out, err := new(Codecs).Compress(nil, codec, src)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// linked returns an lz4 frame that declares linked blocks.
func linked(t *testing.T, src []byte) []byte {
	t.Helper()
	frame := compressed(t, LZ4, src)
	frame[4] &^= 0x20
	for sum := range 256 { // checksum of the header
		frame[6] = byte(sum)
		out := make([]byte, len(src))
		if n, err := lz4.NewReader(bytes.NewReader(frame)).Read(out); err == nil && bytes.Equal(out[:n], src) {
			return frame
		}
	}
	t.Fatal("no header checksum is valid")
	return nil
}

// TestStreamEnds checks that only what Kafka's brokers and clients read is accepted: one lz4 frame
// with independent blocks, and anything after the end of a gzip, lz4 or snappy stream. What follows
// is not stored, because clients in other languages may fail on it.
func TestStreamEnds(t *testing.T) {
	half := func(b []byte) int { return len(b) / 2 }
	for _, test := range []struct {
		name  string
		codec Codec
		plain func([]byte) []byte
		want  string // part of the error, none if it is accepted
	}{
		{"lz4 with linked blocks", LZ4, func(b []byte) []byte { return linked(t, b) }, "block_linked"},
		{"two lz4 frames", LZ4, func(b []byte) []byte {
			return append(compressed(t, LZ4, b[:half(b)]), compressed(t, LZ4, b[half(b):])...)
		}, "all records of a batch must be in one"},
		{"legacy lz4", LZ4, func(b []byte) []byte {
			var out bytes.Buffer
			z := lz4.NewWriter(&out)
			_ = z.Apply(lz4.LegacyOption(true))
			_, _ = z.Write(b)
			_ = z.Close()
			return out.Bytes()
		}, "malformed lz4 frame"},
		{"lz4 with checksums and size", LZ4, func(b []byte) []byte {
			var out bytes.Buffer
			z := lz4.NewWriter(&out)
			_ = z.Apply(lz4.BlockChecksumOption(true), lz4.ChecksumOption(true), lz4.SizeOption(uint64(len(b))), lz4.BlockSizeOption(lz4.Block256Kb))
			_, _ = z.Write(b)
			_ = z.Close()
			return out.Bytes()
		}, ""},
		{"bytes after lz4", LZ4, func(b []byte) []byte { return append(compressed(t, LZ4, b), "and more"...) }, ""},
		{"bytes after gzip", Gzip, func(b []byte) []byte { return append(compressed(t, Gzip, b), "and more"...) }, ""},
		{"two gzip members", Gzip, func(b []byte) []byte {
			return append(compressed(t, Gzip, b[:half(b)]), compressed(t, Gzip, b[half(b):])...)
		}, ""},
		{"two gzip members and more", Gzip, func(b []byte) []byte {
			return append(append(compressed(t, Gzip, b[:half(b)]), compressed(t, Gzip, b[half(b):])...), "and more"...)
		}, ""},
		{"bytes after snappy", Snappy, func(b []byte) []byte { return append(compressed(t, Snappy, b), 0, 0, 0) }, ""},
		{"bytes after zstd", Zstd, func(b []byte) []byte { return append(compressed(t, Zstd, b), "and more"...) }, "cannot decompress"},
		{"two zstd frames", Zstd, func(b []byte) []byte {
			return append(compressed(t, Zstd, b[:half(b)]), compressed(t, Zstd, b[half(b):])...)
		}, ""},
	} {
		c := new(Codecs)
		v, err := c.Validate(batchAround(test.codec, 50, test.plain), limits())
		if test.want != "" {
			if !errors.Is(err, kafka.ErrInvalidRecord) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%s: %v, want %q", test.name, err, test.want)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", test.name, err)
			continue
		}
		if n := len(v.Batch); v.Batch.Size() != n || !v.Batch.VerifyCRC() || bytes.HasSuffix(v.Batch, []byte("more")) {
			t.Errorf("%s: batch of %d bytes, want %d; CRC valid: %v", test.name, v.Batch.Size(), n, v.Batch.VerifyCRC())
		}
		count := 0
		for _, err := range c.Records(v.Batch, 0) {
			if err != nil {
				t.Fatalf("%s: %v", test.name, err)
			}
			count++
		}
		if count != 50 {
			t.Errorf("%s: %d records", test.name, count)
		}
	}
}

// Earlier releases stored lz4 with linked blocks and in several frames, which compaction must read.
func TestStoredLZ4IsRead(t *testing.T) {
	src := bytes.Repeat([]byte("some text "), 100)
	frames := append(linked(t, src[:500]), compressed(t, LZ4, src[500:])...)
	if out, err := new(Codecs).Decompress(nil, LZ4, frames, 1<<20); err != nil || !bytes.Equal(out, src) {
		t.Errorf("%d bytes, %v", len(out), err)
	}
}

// At its highest levels zstd refers back further than the default window.
func TestZstdFarReferences(t *testing.T) {
	noise := make([]byte, 1<<10)
	for i, x := 0, uint64(1); i < len(noise); i += 8 {
		x = x*6364136223846793005 + 1442695040888963407
		binary.LittleEndian.PutUint64(noise[i:], x>>11)
	}
	b := NewBuilder()
	b.Add(1000, nil, noise)
	b.Add(1000, nil, make([]byte, 12<<20)) // compresses to almost nothing
	b.Add(1000, nil, noise)
	plain := Batch(b.Build())
	for _, streamed := range []bool{true, false} {
		z, err := zstd.NewWriter(nil, zstd.WithWindowSize(32<<20), zstd.WithSingleSegment(!streamed), zstd.WithEncoderLevel(zstd.SpeedBestCompression))
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		if z.Reset(&out); streamed {
			_, _ = z.Write(plain.Records())
			_ = z.Close()
		} else {
			out.Write(z.EncodeAll(plain.Records(), nil))
		}
		batch := Batch(append(bytes.Clone(plain[:HeaderSize]), out.Bytes()...))
		batch[offAttributes+1] |= byte(Zstd)
		batch.setLength()
		batch.renewCRC()
		c := new(Codecs)
		if _, err := c.Validate(batch, limits()); err != nil {
			t.Errorf("streamed %v, %d bytes: %v", streamed, len(batch), err)
		}
		if got, err := c.Decompress(nil, Zstd, out.Bytes(), 1<<30); err != nil || !bytes.Equal(got, plain.Records()) {
			t.Errorf("streamed %v: %d bytes, %v", streamed, len(got), err)
		}
	}
}

func TestHighestZstdLevel(t *testing.T) {
	if got := zstdLevel(22); got != zstd.SpeedBestCompression {
		t.Errorf("level 22 selects the encoder %s, want %s", got, zstd.SpeedBestCompression)
	}
}
