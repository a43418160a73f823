package record

import (
	"errors"
	"math"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
)

// A memory limit refuses new batches that readers could not hold, and still reads stored ones.
func TestBatchesUnderAMemoryLimit(t *testing.T) {
	c := NewCodecs(128 << 20)
	for _, codec := range []Codec{None, Gzip, Snappy, LZ4, Zstd} {
		for size, fits := range map[int]bool{7 << 20: true, 9 << 20: false} {
			b := NewBuilder()
			b.Codec = codec
			b.Add(0, nil, make([]byte, size))
			batch, err := b.AppendTo(nil, c)
			if err != nil {
				t.Fatal(err)
			}
			limits := Limits{MaxBatchBytes: math.MaxInt32, Codec: KeepCodec}
			_, err = c.Validate(batch, &limits)
			if fits != (err == nil) || !fits && !(errors.Is(err, kafka.ErrMessageTooLarge) && strings.Contains(err.Error(), "8 MiB that the node's memory limit")) {
				t.Errorf("%s, %d bytes: %v", codec, size, err)
			}
			if data, err := c.Decompress(nil, codec, Batch(batch).Records(), DefaultMaxUncompressed); err != nil || len(data) < size {
				t.Errorf("%s, %d stored bytes: read %d: %v", codec, size, len(data), err)
			}
		}
	}
}

// The budget counts decompressed bytes, which must bound the memory of a Record's headers too.
func TestRecordsLimitHeaders(t *testing.T) {
	for count, want := range map[int]error{headersMax: nil, headersMax + 1: kafka.ErrMessageTooLarge} {
		b := NewBuilder()
		b.Add(1000, nil, nil, make([]Header, count)...)
		var got error = kafka.ErrInvalidRecord
		for _, err := range new(Codecs).Records(b.Build(), 0) {
			got = err
		}
		if !errors.Is(got, want) {
			t.Errorf("%d headers: %v, want %v", count, got, want)
		}
	}
}
