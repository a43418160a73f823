//go:build integration

package record

import (
	"errors"
	"math"
	"runtime"
	"testing"

	"chronik/internal/base/kafka"
)

func TestBombs(t *testing.T) {
	c := new(Codecs)
	zeros := make([]byte, 8<<20)
	for _, codec := range codecs[1:] {
		b := NewBuilder()
		b.Codec = codec
		b.Add(1000, nil, zeros)
		bomb, err := b.AppendTo(nil, c)
		if err != nil {
			t.Fatal(err)
		}
		l := limits()
		l.MaxUncompressed = 4 << 20
		if _, err := c.Validate(bomb, l); !errors.Is(err, kafka.ErrMessageTooLarge) {
			t.Errorf("%s: %v", codec, err)
		}
		if _, err := c.Decompress(nil, codec, Batch(bomb).Records(), 4<<20); !errors.Is(err, kafka.ErrMessageTooLarge) {
			t.Errorf("%s: %v", codec, err)
		}
		if out, err := c.Decompress(nil, codec, Batch(bomb).Records(), 9<<20); err != nil || len(out) < len(zeros) {
			t.Errorf("%s: %v", codec, err)
		}
	}
	// Headers that claim much: a snappy block of 2 GiB, a zstd frame with a window of 128 MiB.
	for _, p := range []struct {
		codec Codec
		src   []byte
	}{
		{Snappy, []byte{0xff, 0xff, 0xff, 0xff, 0x07, 0, 0}},
		{Zstd, []byte{0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x88, 0x01, 0x00, 0x00, 0, 0, 0, 0, 0}},
		{Zstd, []byte{0x28, 0xb5, 0x2f, 0xfd, 0xa0, 0, 0, 0, 6, 1, 0, 0, 0, 0}},
		{Zstd, []byte{0x28, 0xb5, 0x2f, 0xfd, 0xe0, 0, 0, 0, 6, 1, 0, 0, 0, 0}},
		{Zstd, []byte{0x28, 0xb5, 0x2f, 0xfd, 0xe3, 0, 0, 0, 6, 1, 0, 0, 0, 0}},
	} {
		codec, src := p.codec, p.src
		least := uint64(math.MaxUint64) // the minimum of several runs, because sometimes a new decoder is allocated
		for range 10 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, _ = c.Decompress(nil, codec, src, 1<<30)
			runtime.ReadMemStats(&after)
			least = min(least, after.TotalAlloc-before.TotalAlloc)
		}
		if least > 1<<20 {
			t.Errorf("%s: %d bytes allocated for a header alone", codec, least)
		}
	}
}
