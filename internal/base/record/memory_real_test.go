//go:build integration

package record

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// A frame that states the largest window gets only as much of it as its content needs.
func TestZstdWindowsUnderAMemoryLimit(t *testing.T) {
	c := NewCodecs(256 << 20)
	for distance, most := range map[int]uint64{12 << 20: 100 << 20, 20 << 20: math.MaxUint64} {
		content := make([]byte, distance+64<<10)
		_, _ = rand.NewChaCha8([32]byte{}).Read(content[:64<<10])
		copy(content[distance:], content[:64<<10])
		var frame bytes.Buffer
		z, _ := zstd.NewWriter(&frame, zstd.WithWindowSize(32<<20), zstd.WithEncoderConcurrency(1))
		if _, err := z.Write(content); errors.Join(err, z.Close()) != nil || frame.Len() > 100<<10 {
			t.Fatalf("the frame of %d bytes has no distant match: %v", frame.Len(), err)
		}
		frame.Bytes()[5] = (27 - 10) << 3 // 128 MiB
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got, err := c.Decompress(nil, Zstd, frame.Bytes(), DefaultMaxUncompressed)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; err != nil || !bytes.Equal(got, content) || used > most {
			t.Errorf("distance %d: %d bytes, %d allocated: %v", distance, len(got), used, err)
		}
	}
}
